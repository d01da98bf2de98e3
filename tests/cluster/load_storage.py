"""The common part of the load programs that use the hub's storage, with a thread for each client."""

import contextlib
import os
import random
import threading
import traceback

from azure.core.exceptions import AzureError, ResourceExistsError

from blobs import CONTAINER, WrongBytes, open_account
from history import OK, REFUSED, UNKNOWN
from load import Load


class StorageLoad(Load):
    def rest(self, seconds):
        """Waits for a random time around `seconds`; returns whether the load continues."""
        return not self.ended.wait(seconds * random.uniform(0.5, 1.5))

    def create_container(self):
        while True:
            try:
                open_account(self, seconds=5).create_container(CONTAINER)
                return
            except ResourceExistsError:
                return
            except AzureError:
                if not self.rest(1):
                    return

    def wait_for_storage(self):
        """Waits for the end of an outage, in which further requests would only add unknown outcomes to the history."""
        while self.rest(0.5):
            with contextlib.suppress(AzureError):
                open_account(self, seconds=2).get_container_client(CONTAINER).exists()
                return

    def record(self, op, key, value, request, *arguments):
        """Calls the SDK and records the outcome; returns whether the request succeeded."""
        number = self.history.begin(op, key, value)
        try:
            result = request(*arguments)
        except WrongBytes as error:
            self.history.note("wrong-bytes", key, str(error))
            self.history.end(number, UNKNOWN)
            return False
        except Exception as error:  # noqa: BLE001 - the SDK passes on some errors of its HTTP library
            status = getattr(error, "status_code", None) or 0
            code = getattr(error, "error_code", None) or type(error).__name__
            if 400 <= status < 500:
                self.history.end(number, REFUSED, code)
            else:
                self.history.end(number, UNKNOWN, code)
                self.wait_for_storage()
            return False
        self.history.end(number, OK, result)
        return True

    def run_threads(self, tasks, grace=5):
        """Runs each task in a thread until the load ends, and ends the process. Requests that still wait for a response after
        `grace` seconds are recorded without an outcome."""

        def run(task):
            try:
                task()
            except Exception:  # noqa: BLE001 - the campaign must notice that a client is missing
                traceback.print_exc()
                os._exit(1)

        threads = [threading.Thread(target=run, args=(task,), daemon=True) for task in tasks]
        for thread in threads:
            thread.start()
        self.ended.wait()
        threading.Timer(grace, os._exit, [0]).start()
        for thread in threads:
            thread.join()
        os._exit(0)
