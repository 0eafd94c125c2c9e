"""The calls of SchemaRegistryClient, against an empty registry."""

import json
from collections.abc import Callable

from confluent_kafka.schema_registry import (
    ConfigCompatibilityLevel,
    Metadata,
    MetadataProperties,
    Rule,
    RuleKind,
    RuleMode,
    RuleSet,
    Schema,
    SchemaReference,
    SchemaRegistryClient,
    SchemaRegistryError,
    ServerConfig,
)

# Returns a new client for each call, so that no response comes from a cache.
Connect = Callable[[], SchemaRegistryClient]

SUBJECT = "parcels/eu west-value"


def expect(actual: object, expected: object, detail: str = "") -> None:
    if actual != expected:
        raise AssertionError(f"{actual!r} should be {expected!r} {detail}")


def rejected(code: int, call: Callable[[], object]) -> str:
    """Returns the message of the error that the call must raise."""
    try:
        result = call()
    except SchemaRegistryError as error:
        expect(error.error_code, code, error.error_message)
        expect(error.http_status_code, int(str(code)[:3]))
        return error.error_message
    raise AssertionError(f"{result!r} should be the error {code}")


def parcel(*fields: dict[str, object], name: str = "Parcel") -> str:
    record = {"type": "record", "name": name, "fields": fields}
    return json.dumps(record, separators=(",", ":"))


WEIGHT = {"name": "weight", "type": "int"}
FIRST = Schema(parcel(WEIGHT), "AVRO")
SECOND = Schema(parcel(WEIGHT, {"name": "to", "type": "string", "default": ""}), "AVRO")
NO_DEFAULT = Schema(parcel(WEIGHT, {"name": "to", "type": "string"}), "AVRO")


def register_and_look_up(new: Connect) -> None:
    expect(new().get_subjects(), [])
    expect(sorted(new().get_schema_types()), ["AVRO", "JSON", "PROTOBUF"])
    first = new().register_schema_full_response(SUBJECT, FIRST)
    expect((first.schema_id, first.version), (1, 1))
    expect(new().register_schema(SUBJECT, SECOND, normalize_schemas=True), 2)
    expect(new().register_schema(SUBJECT, FIRST), 1)
    expect(new().register_schema("copy", FIRST), 1)

    expect(new().get_schema(1).schema_str, FIRST.schema_str)
    expect(new().get_schema_by_guid(first.guid).schema_str, FIRST.schema_str)
    expect(new().lookup_schema(SUBJECT, FIRST).guid, first.guid)
    expect(new().get_version(SUBJECT, 1).schema_id, 1)
    expect(new().get_latest_version(SUBJECT).version, 2)
    expect(new().get_versions(SUBJECT), [1, 2])
    expect(new().get_versions(SUBJECT, offset=1, limit=1), [2])
    expect(new().get_subjects(), ["copy", SUBJECT])
    expect(new().get_subjects(subject_prefix="par"), [SUBJECT])
    expect(sorted(new().get_subjects_by_schema_id(1)), ["copy", SUBJECT])
    expect(
        [(it.subject, it.version) for it in new().get_schema_versions(2)],
        [(SUBJECT, 2)],
    )
    expect(new().get_contexts(), ["."])

    expect(rejected(40401, lambda: new().get_versions("a")), "Subject 'a' not found.")
    rejected(40402, lambda: new().get_version(SUBJECT, 3))
    rejected(42202, lambda: new().get_version(SUBJECT, 0))
    rejected(40403, lambda: new().get_schema(99))
    rejected(40403, lambda: new().lookup_schema(SUBJECT, NO_DEFAULT))
    for kind in ["AVRO", "JSON", "PROTOBUF"]:
        invalid = Schema('{"type": "parcel"}', kind)
        rejected(42201, lambda schema=invalid: new().register_schema("a", schema))


def check_compatibility(new: Connect) -> None:
    expect(new().get_compatibility(), "BACKWARD")
    expect(new().test_compatibility(SUBJECT, NO_DEFAULT), True)
    expect(new().test_compatibility(SUBJECT, NO_DEFAULT, 1, verbose=True), False)
    expect(new().test_compatibility_all_versions(SUBJECT, NO_DEFAULT), True)
    new().set_compatibility(SUBJECT, "backward_transitive")
    expect(new().get_compatibility(SUBJECT), "BACKWARD_TRANSITIVE")
    expect(new().test_compatibility_all_versions(SUBJECT, NO_DEFAULT), False)
    rejected(409, lambda: new().register_schema(SUBJECT, NO_DEFAULT))
    rejected(42203, lambda: new().set_compatibility(SUBJECT, "sideways"))

    full = ConfigCompatibilityLevel.FULL
    config = ServerConfig(compatibility=full, compatibility_group="major")
    expect(new().set_config(SUBJECT, config), config.to_dict())
    stored = ServerConfig(compatibility_level=full, compatibility_group="major")
    expect(new().get_config(SUBJECT), stored)
    expect(new().delete_config(SUBJECT), stored)
    rejected(40408, lambda: new().get_compatibility(SUBJECT))
    new().set_compatibility(level="NONE")
    expect(new().get_config().compatibility_level, ConfigCompatibilityLevel.NONE)
    new().delete_config()
    expect(new().get_compatibility(), "BACKWARD")


def change_modes(new: Connect) -> None:
    expect(new().get_global_mode(), "READWRITE")
    expect(new().update_global_mode("READONLY"), "READONLY")
    rejected(42205, lambda: new().register_schema("copy", SECOND))
    expect(new().update_mode("copy", "READWRITE"), "READWRITE")
    expect(new().get_mode("copy"), "READWRITE")
    expect(new().register_schema("copy", SECOND), 2)
    new().update_global_mode("READWRITE")
    new().delete_mode("copy")
    rejected(40409, lambda: new().get_mode("copy"))


def store_metadata_and_rules(new: Connect) -> None:
    metadata = Metadata(None, MetadataProperties({"owner": "billing"}), None)
    condition = (RuleKind.CONDITION, RuleMode.WRITE, "CEL", None, None)
    rule = Rule("heavy", None, *condition, "message.weight > 0", None, None, False)
    owned = Schema(FIRST.schema_str, "AVRO", [], metadata, RuleSet(None, [rule]))
    owned_id = new().register_schema("owned", owned)
    found = new().get_latest_with_metadata("owned", {"owner": "billing"})
    expect((found.schema_id, owned_id), (3, 3))
    expect(found.schema.metadata.properties, metadata.properties)
    expect([it.expr for it in found.schema.rule_set.domain_rules], [rule.expr])


def delete(new: Connect) -> None:
    references = [SchemaReference("Parcel", SUBJECT, 1)]
    text = parcel({"name": "parcel", "type": "Parcel"}, name="Van")
    van = new().register_schema("vans", Schema(text, "AVRO", references))
    expect(new().get_schema(van).references, references)
    expect(new().get_referenced_by(SUBJECT, 1), [van])
    rejected(42206, lambda: new().delete_version(SUBJECT, 1))
    rejected(40405, lambda: new().delete_subject("vans", permanent=True))
    expect(new().delete_subject("vans"), [1])
    expect(new().get_subjects(deleted_only=True), ["vans"])
    expect(new().delete_subject("vans", permanent=True), [1])
    rejected(40403, lambda: new().get_schema(van))

    expect(new().delete_version(SUBJECT, 1), 1)
    expect(new().get_versions(SUBJECT), [2])
    expect(new().get_version(SUBJECT, 1, deleted=True).schema_id, 1)
    expect(new().delete_version(SUBJECT, 1, permanent=True), 1)
    expect(new().get_versions(SUBJECT, deleted=True), [2])


def run(new: Connect) -> None:
    register_and_look_up(new)
    check_compatibility(new)
    change_modes(new)
    store_metadata_and_rules(new)
    delete(new)
