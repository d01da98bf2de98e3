#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "azure_c_shared_utility/platform.h"
#include "azure_c_shared_utility/shared_util_options.h"
#include "azure_c_shared_utility/threadapi.h"
#include "azure_c_shared_utility/tlsio.h"
#include "azure_uamqp_c/uamqp.h"
#include "c_logging/logger.h"
#include "iothub.h"
#include "iothub_device_client.h"
#include "iothub_messaging.h"
#include "iothubtransportmqtt.h"

/* A hub on one machine has 4 partitions by default, and a hub of several nodes has 32. */
#define PARTITIONS 4

static volatile int done = 0;

/* The certificate authorities in the file that HUB_CA names. */
static char* read_ca(void)
{
    static char pem[16384];
    FILE* file = fopen(getenv("HUB_CA"), "r");
    pem[fread(pem, 1, sizeof(pem) - 1, file)] = 0;
    fclose(file);
    return pem;
}

/* A part of a connection string, such as "EntityPath=". */
static char* part(const char* connection_string, const char* name)
{
    const char* start = strstr(connection_string, name) + strlen(name);
    return strndup(start, strcspn(start, ";"));
}

static void on_sent(IOTHUB_CLIENT_CONFIRMATION_RESULT result, void* context)
{
    (void)context;
    printf("device sent: %s\n", result == IOTHUB_CLIENT_CONFIRMATION_OK ? "stored by the hub" : "failed");
}

static IOTHUBMESSAGE_DISPOSITION_RESULT on_message(IOTHUB_MESSAGE_HANDLE message, void* context)
{
    const unsigned char* body;
    size_t size;
    (void)context;
    IoTHubMessage_GetByteArray(message, &body, &size);
    printf("device received: %.*s\n", (int)size, (const char*)body);
    done = 1;
    return IOTHUBMESSAGE_ACCEPTED;
}

/* Sends a message, then waits for one. */
static void device(void)
{
    IOTHUB_DEVICE_CLIENT_HANDLE client =
        IoTHubDeviceClient_CreateFromConnectionString(getenv("DEVICE_CONNECTION_STRING"), MQTT_Protocol);
    IOTHUB_MESSAGE_HANDLE message = IoTHubMessage_CreateFromString("hello from C");
    IoTHubDeviceClient_SetOption(client, OPTION_TRUSTED_CERT, read_ca());
    IoTHubDeviceClient_SetMessageCallback(client, on_message, NULL);
    IoTHubDeviceClient_SendEventAsync(client, message, on_sent, NULL);
    IoTHubMessage_Destroy(message);
    while (!done)
    {
        ThreadAPI_Sleep(100);
    }
    ThreadAPI_Sleep(1000); /* for the acknowledgement */
    IoTHubDeviceClient_Destroy(client);
}

static void on_service_sent(void* context, IOTHUB_MESSAGING_RESULT result)
{
    (void)context;
    printf("service sent: %s\n", result == IOTHUB_MESSAGING_OK ? "queued by the hub" : "failed");
    done = 1;
}

/* Sends a message to the device. */
static void service(void)
{
    IOTHUB_SERVICE_CLIENT_AUTH_HANDLE hub =
        IoTHubServiceClientAuth_CreateFromConnectionString(getenv("IRONHUB_SERVICE_CONNECTION_STRING"));
    IOTHUB_MESSAGING_CLIENT_HANDLE client = IoTHubMessaging_Create(hub);
    IOTHUB_MESSAGE_HANDLE message = IoTHubMessage_CreateFromString("hello device");
    IoTHubMessaging_SetTrustedCert(client, read_ca());
    IoTHubMessaging_Open(client, NULL, NULL);
    IoTHubMessaging_SendAsync(client, "dev1", message, on_service_sent, NULL);
    while (!done)
    {
        ThreadAPI_Sleep(100);
    }
    IoTHubMessage_Destroy(message);
    IoTHubMessaging_Close(client);
    IoTHubMessaging_Destroy(client);
    IoTHubServiceClientAuth_Destroy(hub);
}

static AMQP_VALUE on_event(const void* context, MESSAGE_HANDLE message)
{
    BINARY_DATA body;
    (void)context;
    message_get_body_amqp_data_in_place(message, 0, &body);
    printf("event: %.*s\n", (int)body.length, (const char*)body.bytes);
    fflush(stdout);
    return messaging_delivery_accepted();
}

/* Prints the messages of all devices, from the oldest on. */
static void events(void)
{
    const char* hub = getenv("IRONHUB_EVENTHUB_CONNECTION_STRING");
    char* host = part(hub, "sb://");
    host[strcspn(host, "/")] = 0;

    TLSIO_CONFIG tls = { .hostname = host, .port = 5671 };
    XIO_HANDLE tls_io = xio_create(platform_get_default_tlsio(), &tls);
    xio_setoption(tls_io, OPTION_TRUSTED_CERT, read_ca());
    SASL_PLAIN_CONFIG login = { .authcid = part(hub, "SharedAccessKeyName="), .passwd = part(hub, "SharedAccessKey=") };
    SASLCLIENTIO_CONFIG sasl = { tls_io, saslmechanism_create(saslplain_get_interface(), &login) };
    XIO_HANDLE sasl_io = xio_create(saslclientio_get_interface_description(), &sasl);
    CONNECTION_HANDLE connection = connection_create(sasl_io, host, "quickstart", NULL, NULL);
    SESSION_HANDLE session = session_create(connection, NULL, NULL);
    session_set_incoming_window(session, 100);

    for (int partition = 0; partition < PARTITIONS; partition++)
    {
        char address[256], name[32];
        snprintf(address, sizeof(address), "%s/ConsumerGroups/$Default/Partitions/%d", part(hub, "EntityPath="), partition);
        snprintf(name, sizeof(name), "partition %d", partition);
        LINK_HANDLE link = link_create(
            session, name, role_receiver, messaging_create_source(address), messaging_create_target("quickstart"));
        messagereceiver_open(messagereceiver_create(link, NULL, NULL), on_event, NULL);
    }
    while (1)
    {
        connection_dowork(connection);
        ThreadAPI_Sleep(1);
    }
}

int main(int argc, char** argv)
{
    const char* command = argc > 1 ? argv[1] : "";
    logger_init(); /* without it the SDK aborts at its first error message */
    IoTHub_Init();
    if (strcmp(command, "device") == 0)
    {
        device();
    }
    else if (strcmp(command, "service") == 0)
    {
        service();
    }
    else
    {
        events();
    }
    IoTHub_Deinit();
    return 0;
}
