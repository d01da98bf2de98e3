"""Uses pandas and adlfs in their own Python: `frames.py FUNCTION CONTAINER OPTIONS`, with the options of adlfs as JSON."""

import json
import sys

import fastavro
import fsspec
import numpy
import pandas
from pandas.testing import assert_frame_equal

ROWS = 300_000


def write_and_read_tables(container, options):
    numbers = numpy.arange(ROWS)
    frame = pandas.DataFrame(
        {"number": numbers, "value": numpy.random.default_rng(1).integers(1 << 60, size=ROWS), "day": numbers % 3}
    )
    root = f"abfs://{container}"
    for rows in [ROWS, 3]:
        frame[:rows].to_csv(f"{root}/a table.csv", index=False, storage_options=options)
        assert_frame_equal(pandas.read_csv(f"{root}/a table.csv", storage_options=options), frame[:rows])
    frame.to_parquet(f"{root}/table.parquet", storage_options=options)
    # A Parquet reader requests the end of the file, and then the ranges of the columns.
    assert_frame_equal(
        pandas.read_parquet(f"{root}/table.parquet", columns=["value"], storage_options=options), frame[["value"]]
    )
    frame.to_parquet(f"{root}/days", partition_cols=["day"], storage_options=options)
    day = pandas.read_parquet(f"{root}/days", filters=[("day", "=", 1)], storage_options=options)
    assert list(day["number"]) == list(range(1, ROWS, 3))


def manage_files(container, options):
    files = fsspec.filesystem("abfs", **options)
    content = numpy.random.default_rng(1).bytes(11 << 20)
    with files.open(f"{container}/a/large.bin", "wb", block_size=5 << 20) as file:
        file.write(content)
    files.pipe({f"{container}/a/1.csv": b"1", f"{container}/a/b/2.csv": b"2"})
    assert files.glob(f"{container}/**/*.csv") == [f"{container}/a/1.csv", f"{container}/a/b/2.csv"]
    assert {entry["name"]: entry["type"] for entry in files.ls(f"{container}/a", detail=True)} == {
        f"{container}/a/1.csv": "file",
        f"{container}/a/b": "directory",
        f"{container}/a/large.bin": "file",
    }
    files.mv(f"{container}/a/large.bin", f"{container}/moved.bin")
    assert files.cat_file(f"{container}/moved.bin") == content
    assert files.cat_file(f"{container}/moved.bin", start=5_000_000, end=6_000_000) == content[5_000_000:6_000_000]
    files.rm(f"{container}/a", recursive=True)
    assert not files.exists(f"{container}/a/1.csv")
    assert files.find(container) == [f"{container}/moved.bin"]


def print_routed_bodies(container, options):
    with fsspec.open_files(f"abfs://{container}/**/*.avro", **options) as files:
        frame = pandas.DataFrame(record for file in files for record in fastavro.reader(file))
    print(json.dumps([body.decode() for body in frame.get("Body", [])]))


if __name__ == "__main__":
    globals()[sys.argv[1]](sys.argv[2], json.loads(sys.argv[3]))
