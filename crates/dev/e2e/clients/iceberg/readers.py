"""PyIceberg, DuckDB and Spark, each with static keys and an endpoint on loopback."""

import os
import re
from functools import cached_property

import duckdb
import pyarrow.fs
from duckdb_extensions import import_extension
from pyiceberg.catalog import load_catalog
from pyiceberg.table import StaticTable
from pyspark.sql import SparkSession

ENDPOINT = os.environ["AWS_ENDPOINT_URL"]
KEY, SECRET = os.environ["AWS_ACCESS_KEY_ID"], os.environ["AWS_SECRET_ACCESS_KEY"]
S3 = {
    "s3.endpoint": ENDPOINT,
    "s3.access-key-id": KEY,
    "s3.secret-access-key": SECRET,
    "s3.region": "us-east-1",
}
# These are compared only if a row names them. Any other column that it omits must be null.
UNSTATED = {"kafka_timestamp", "kafka_headers", "kafka_schema"}


def place(row):
    return row["kafka_partition"], row["kafka_offset"]


def compare(reader, arrow, expected):
    found = sorted(arrow.to_pylist(maps_as_pydicts="strict"), key=place)
    expected = sorted(expected, key=place)
    assert list(map(place, found)) == list(map(place, expected)), (
        reader,
        len(found),
        len(expected),
    )
    for row, wanted in zip(found, expected, strict=True):
        for name in (row.keys() - UNSTATED) | wanted.keys():
            has, wants = row[name], wanted.get(name)
            if isinstance(wants, re.Pattern):
                is_right = wants.search(has or "")
            else:
                # PyIceberg reads a null list or map of structs as an empty one.
                is_emptied = (
                    reader.startswith("PyIceberg") and wants is None and has in ([], {})
                )
                is_right = has == wants or (
                    is_emptied and "struct" in str(arrow.schema.field(name).type)
                )
            assert is_right, (reader, place(row), name, has, wants, row["kafka_error"])


class Readers:
    def __init__(self, url, uri):
        self.url, self.uri = url, uri

    def table(self, name):
        if self.uri:
            return load_catalog("lake", uri=self.uri, **S3).load_table(f"kafka.{name}")
        return StaticTable.from_metadata(f"{self.url}/kafka/{name}", S3)

    def files(self, name, folder):
        """Returns the names of the files in a folder of a table."""
        scheme, path = self.url.split("://")
        system = pyarrow.fs.LocalFileSystem()
        if scheme == "s3":
            system = pyarrow.fs.S3FileSystem(
                access_key=KEY,
                secret_key=SECRET,
                endpoint_override=ENDPOINT,
                region="us-east-1",
            )
        return {
            it.base_name
            for it in system.get_file_info(
                pyarrow.fs.FileSelector(f"{path}/kafka/{name}/{folder}")
            )
        }

    def connect(self):
        """Opens DuckDB, and installs its extensions from their packages."""
        connection = duckdb.connect(config={"autoinstall_known_extensions": False})
        connection.sql("SET enable_progress_bar = false")
        for extension in ["httpfs", "avro", "iceberg"]:
            import_extension(extension, con=connection)
            connection.load_extension(extension)
        connection.sql(
            f"CREATE SECRET (TYPE s3, KEY_ID '{KEY}', SECRET '{SECRET}', URL_STYLE 'path', USE_SSL false, "
            f"ENDPOINT '{ENDPOINT.removeprefix('http://')}')"
        )
        return connection

    def duckdb(self, name, columns="*", where="true"):
        with self.connect() as connection:
            source = f"iceberg_scan('{self.url}/kafka/{name}')"
            if self.uri:
                connection.sql(
                    f"ATTACH '' AS lake (TYPE iceberg, ENDPOINT '{self.uri}', "
                    "AUTHORIZATION_TYPE 'none', ACCESS_DELEGATION_MODE 'none')"
                )
                source = f"lake.kafka.{name}"
            return connection.sql(
                f"SELECT {columns} FROM {source} WHERE {where}"
            ).to_arrow_table()

    @cached_property
    def spark(self):
        catalog = {"type": "hadoop", "warehouse": self.url}
        if self.uri:
            catalog = S3 | {
                "type": "rest",
                "uri": self.uri,
                "io-impl": "org.apache.iceberg.aws.s3.S3FileIO",
                "s3.path-style-access": "true",
            }
        configs = {
            "spark.driver.extraClassPath": os.environ["SPARK_CLASS_PATH"],
            "spark.driver.extraJavaOptions": "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC",
            "spark.log.level": "ERROR",
            "spark.ui.enabled": "false",
            "spark.ui.showConsoleProgress": "false",
            "spark.sql.shuffle.partitions": "1",
            "spark.sql.extensions": "org.apache.iceberg.spark.extensions.IcebergSparkSessionExtensions",
            "spark.sql.catalog.lake": "org.apache.iceberg.spark.SparkCatalog",
            "spark.sql.catalog.lake.cache-enabled": "false",
        } | {f"spark.sql.catalog.lake.{key}": it for key, it in catalog.items()}
        return SparkSession.builder.master("local[1]").config(map=configs).getOrCreate()

    def check(self, name, expected, spark, where="true"):
        assert expected, f"nothing is expected in {name} where {where}"
        query = f"lake.kafka.{name} WHERE {where}"
        compare(
            f"PyIceberg: {query}", self.table(name).scan(where).to_arrow(), expected
        )
        compare(f"DuckDB: {query}", self.duckdb(name, where=where), expected)
        # Spark's catalog without a server would need Hadoop's client for S3.
        if spark and (self.uri or self.url.startswith("file:")):
            compare(
                f"Spark: {query}",
                self.spark.sql(f"SELECT * FROM {query}").toArrow(),
                expected,
            )
