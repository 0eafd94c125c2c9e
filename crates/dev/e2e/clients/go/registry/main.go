// Command registry drives a schema registry with franz-go. ../../registry/README.md describes the commands.
package main

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"strconv"
	"time"

	"github.com/hamba/avro/v2"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sr"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"
)

type order struct {
	Client   string            `avro:"client" json:"client"`
	Quantity int               `avro:"quantity" json:"quantity"`
	Tags     map[string]string `avro:"tags" json:"tags"`
	Customer customer          `avro:"customer" json:"customer"`
}

type customer struct {
	Name string `avro:"name" json:"name"`
}

type format struct {
	name, extension, referenceName string
	schemaType                     sr.SchemaType
}

var formats = []format{
	{"avro", "avsc", "shop.Customer", sr.TypeAvro},
	{"protobuf", "proto", "customer.proto", sr.TypeProtobuf},
	{"json", "json", "customer.json", sr.TypeJSON},
}

func main() {
	log.SetFlags(log.Lshortfile)
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	bootstrap, registry, command := os.Args[1], must(sr.NewClient(sr.URLs(os.Args[2]))), os.Args[3]
	switch command {
	case "write":
		for _, f := range formats {
			write(ctx, bootstrap, registry, f, os.Args[4])
		}
	case "read":
		for _, f := range formats {
			read(ctx, bootstrap, registry, f, must(strconv.Atoi(os.Args[4])))
		}
	case "api":
		api(ctx, registry)
	default:
		log.Fatalf("unknown command %s", command)
	}
}

func write(ctx context.Context, bootstrap string, registry *sr.Client, f format, name string) {
	schema := func(file string, references ...sr.SchemaReference) sr.Schema {
		text := must(os.ReadFile("schemas/" + file + "." + f.extension))
		return sr.Schema{Schema: string(text), Type: f.schemaType, References: references}
	}
	topic := "orders-" + f.name
	referenced := must(registry.CreateSchema(ctx, "customer."+f.extension, schema("customer")))
	reference := sr.SchemaReference{Name: f.referenceName, Subject: referenced.Subject, Version: referenced.Version}
	id := must(registry.CreateSchema(ctx, topic+"-value", schema("order", reference))).ID

	value := must(newSerde(ctx, registry, id).Encode(order{name, 3, map[string]string{"gift": "yes"}, customer{"Zoë"}}))
	kafka := must(kgo.NewClient(kgo.SeedBrokers(bootstrap)))
	defer kafka.Close()
	must(kafka.ProduceSync(ctx, &kgo.Record{Topic: topic, Value: value}).First())
}

func read(ctx context.Context, bootstrap string, registry *sr.Client, f format, count int) {
	kafka := must(kgo.NewClient(kgo.SeedBrokers(bootstrap), kgo.ConsumeTopics("orders-"+f.name)))
	defer kafka.Close()
	for count > 0 {
		fetches := kafka.PollFetches(ctx)
		check(fetches.Err())
		for _, record := range fetches.Records() {
			id, _, err := new(sr.ConfluentHeader).DecodeID(record.Value)
			check(err)
			var decoded order
			check(newSerde(ctx, registry, id).Decode(record.Value, &decoded))
			fmt.Println(f.name, string(must(json.Marshal(decoded))))
			count--
		}
	}
}

// newSerde returns a serde for an id, built only from what the registry returns.
func newSerde(ctx context.Context, registry *sr.Client, id int) *sr.Serde {
	serde, schema := sr.NewSerde(), must(registry.SchemaByID(ctx, id))
	switch schema.Type {
	case sr.TypeAvro:
		parsed := parseAvro(ctx, registry, schema, new(avro.SchemaCache))
		serde.Register(id, order{},
			sr.EncodeFn(func(v any) ([]byte, error) { return avro.Marshal(parsed, v) }),
			sr.DecodeFn(func(b []byte, v any) error { return avro.Unmarshal(parsed, b, v) }))
	case sr.TypeProtobuf:
		ctx = sr.WithParams(ctx, sr.Format("serialized"))
		file := parseProto(ctx, registry, "order.proto", must(registry.SchemaByID(ctx, id)), new(protoregistry.Files))
		message := dynamicpb.NewMessage(file.Messages().Get(0))
		serde.Register(id, order{}, sr.Index(0),
			sr.EncodeFn(func(v any) ([]byte, error) {
				check(protojson.Unmarshal(must(json.Marshal(v)), message))
				return proto.Marshal(message)
			}),
			sr.DecodeFn(func(b []byte, v any) error {
				return errors.Join(proto.Unmarshal(b, message), json.Unmarshal(must(protojson.Marshal(message)), v))
			}))
	case sr.TypeJSON:
		serde.Register(id, order{}, sr.EncodeFn(json.Marshal), sr.DecodeFn(json.Unmarshal))
	}
	return serde
}

func parseAvro(ctx context.Context, registry *sr.Client, schema sr.Schema, names *avro.SchemaCache) avro.Schema {
	for _, reference := range schema.References {
		parseAvro(ctx, registry, must(registry.SchemaByVersion(ctx, reference.Subject, reference.Version)).Schema, names)
	}
	return must(avro.ParseWithCache(schema.Schema, "", names))
}

func parseProto(
	ctx context.Context, registry *sr.Client, name string, schema sr.Schema, files *protoregistry.Files,
) protoreflect.FileDescriptor {
	for _, reference := range schema.References {
		imported := must(registry.SchemaByVersion(ctx, reference.Subject, reference.Version)).Schema
		check(files.RegisterFile(parseProto(ctx, registry, reference.Name, imported, files)))
	}
	var descriptor descriptorpb.FileDescriptorProto
	check(proto.Unmarshal(must(base64.StdEncoding.DecodeString(schema.Schema)), &descriptor))
	descriptor.Name = &name
	return must(protodesc.NewFile(&descriptor, files))
}

// check panics on an error, so that the output has the line of the call.
func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}
