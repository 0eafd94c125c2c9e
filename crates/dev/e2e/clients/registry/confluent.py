"""Confluent's Python client and its serializers. README.md describes the commands."""

import json
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

import registry_calls
from confluent_kafka import Consumer, KafkaException, Message, Producer, TopicPartition
from confluent_kafka.schema_registry import (
    Schema,
    SchemaReference,
    SchemaRegistryClient,
    header_schema_id_serializer,
)
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import (
    ProtobufDeserializer,
    ProtobufSerializer,
)
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from google.protobuf.json_format import MessageToDict, ParseDict
from grpc_tools import protoc
from registry_calls import expect, rejected

Order = dict[str, Any]
Serializer = Callable[[Order, SerializationContext], bytes]
Deserializer = Callable[[bytes, SerializationContext], Order]

TIMEOUT_SECONDS = 60
EXTENSIONS = {"avro": "avsc", "protobuf": "proto", "json": "json"}
# The replacements in each schema that add an optional field, and those that change a type.
ADD_NOTE = {
    "avro": (
        '"fields": [',
        '"fields": [{"name": "note", "type": "string", "default": "none"},',
    ),
    "protobuf": (
        "message Order {",
        """import "google/protobuf/timestamp.proto";
        message Audit { google.protobuf.Timestamp time = 1; }
        message Order { optional string note = 5; Audit audit = 6;""",
    ),
    "json": ('"properties": {', '"properties": {"note": {"type": "string"},'),
}
CHANGE_QUANTITY = {
    "avro": ('"int"', '"string"'),
    "protobuf": ("int32", "string"),
    "json": ('"integer"', '"string"'),
}


def schema_text(name: str, kind: str) -> str:
    return Path(f"schemas/{name}.{EXTENSIONS[kind]}").read_text()


def new_order(client: str) -> Order:
    return {
        "client": client,
        "quantity": 3,
        "tags": {"gift": "yes"},
        "customer": {"name": "Zoë"},
    }


def message_class(text: str) -> type:
    """Compiles a version of order.proto with protoc, into a pool of its own."""
    with tempfile.TemporaryDirectory() as directory:
        Path(directory, "order.proto").write_text(text)
        output = Path(directory, "descriptors")
        paths = [directory, "schemas", Path(protoc.__file__).with_name("_proto")]
        options = [f"-I{path}" for path in paths] + ["--include_imports", f"-o{output}"]
        expect(protoc.main(["protoc", *options, "order.proto"]), 0)
        files = descriptor_pb2.FileDescriptorSet.FromString(output.read_bytes()).file
    pool = descriptor_pool.DescriptorPool()
    for file in files:
        pool.Add(file)
    return message_factory.GetMessageClass(pool.FindMessageTypeByName("shop.Order"))


class Client:
    def __init__(self, bootstrap: str, url: str) -> None:
        self._bootstrap = bootstrap
        self._url = url
        self._producer = Producer({"bootstrap.servers": bootstrap})

    def registry(self) -> SchemaRegistryClient:
        """Returns a client with an empty cache."""
        return SchemaRegistryClient({"url": self._url})

    def with_reference(self, kind: str, text: str) -> Schema:
        subject = f"customer.{EXTENSIONS[kind]}"
        customer = Schema(schema_text("customer", kind), kind.upper())
        self.registry().register_schema(subject, customer)
        name = "shop.Customer" if kind == "avro" else subject
        return Schema(text, kind.upper(), [SchemaReference(name, subject, 1)])

    def serializer(self, kind: str, text: str, config: dict[str, Any]) -> Serializer:
        if kind == "protobuf":
            # This serializer registers the imports too.
            message = message_class(text)
            serialize = ProtobufSerializer(message, self.registry(), config)
            return lambda order, context: serialize(
                ParseDict(order, message()), context
            )
        schema = self.with_reference(kind, text)
        if kind == "avro":
            return AvroSerializer(self.registry(), schema, conf=config)
        return JSONSerializer(schema, self.registry(), conf=config)

    def deserializer(self, kind: str, text: str | None) -> Deserializer:
        """Returns a deserializer for a reader's schema, or else for the writer's."""
        if kind == "protobuf":
            message = message_class(text or schema_text("order", kind))
            deserialize = ProtobufDeserializer(message, {}, self.registry())
            return lambda value, context: MessageToDict(deserialize(value, context))
        schema = self.with_reference(kind, text) if text else None
        if kind == "avro":
            return AvroDeserializer(self.registry(), schema)
        return JSONDeserializer(schema, schema_registry_client=self.registry())

    def produce(self, kind: str, serialize: Serializer, order: Order) -> None:
        context = SerializationContext(f"orders-{kind}", MessageField.VALUE, [])
        value, errors = serialize(order, context), []
        self._producer.produce(
            context.topic,
            value,
            headers=context.headers,
            on_delivery=lambda error, _: errors.append(error),
        )
        self._producer.flush(TIMEOUT_SECONDS)
        expect(errors, [None])

    def consume(self, kind: str, count: int) -> list[Message]:
        consumer = Consumer({"bootstrap.servers": self._bootstrap, "group.id": "none"})
        consumer.assign([TopicPartition(f"orders-{kind}", 0, 0)])
        records = consumer.consume(count, TIMEOUT_SECONDS)
        consumer.close()
        for record in records:
            if record.error():
                raise KafkaException(record.error())
        expect(len(records), count)
        return records


def decode(deserialize: Deserializer, record: Message) -> Order:
    context = SerializationContext(record.topic(), MessageField.VALUE, record.headers())
    return deserialize(record.value(), context)


def evolve(client: Client, kind: str) -> None:
    first = schema_text("order", kind)
    second = first.replace(*ADD_NOTE[kind])
    old, new = new_order("old"), new_order("new") | {"note": "fragile"}
    if kind != "protobuf":
        # The Avro serializer then looks the schema up with its references written out.
        registered = client.with_reference(kind, first)
        client.registry().register_schema(f"orders-{kind}-value", registered)
    registers = {"auto.register.schemas": kind == "protobuf"}
    client.produce(kind, client.serializer(kind, first, registers), old)
    for config in [
        {},
        {"auto.register.schemas": False},
        {"auto.register.schemas": False, "use.latest.version": True},
        {"normalize.schemas": True, "auto.register.schemas": False},
        {"schema.id.serializer": header_schema_id_serializer},
    ]:
        client.produce(kind, client.serializer(kind, second, config), new)

    incompatible = client.serializer(kind, second.replace(*CHANGE_QUANTITY[kind]), {})
    changed = new | {"quantity": "3"}
    message = rejected(409, lambda: client.produce(kind, incompatible, changed))
    expect("quantity" in message, True, message)
    expect(client.registry().get_versions(f"orders-{kind}-value"), [1, 2])

    records = client.consume(kind, 6)
    expect([name for name, _ in records[-1].headers()], ["__value_schema_id"])
    deserialize = client.deserializer(kind, second)
    default = {"note": "none"} if kind == "avro" else {}
    expect([decode(deserialize, it) for it in records], [old | default] + [new] * 5)


def main(bootstrap: str, url: str, command: str, argument: str = "") -> None:
    client = Client(bootstrap, url)
    if command == "api":
        registry_calls.run(client.registry)
        return
    for kind in EXTENSIONS:
        if command == "write":
            serialize = client.serializer(kind, schema_text("order", kind), {})
            client.produce(kind, serialize, new_order(argument))
        elif command == "read":
            deserialize = client.deserializer(kind, None)
            for record in client.consume(kind, int(argument)):
                print(kind, json.dumps(decode(deserialize, record)))
        else:
            expect(command, "evolve")
            evolve(client, kind)


if __name__ == "__main__":
    main(*sys.argv[1:])
