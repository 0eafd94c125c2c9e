package main

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"strings"

	"github.com/twmb/franz-go/pkg/sr"
)

const subject = "parcels/eu west-value"

// api makes the calls of sr.Client against an empty registry.
func api(ctx context.Context, registry *sr.Client) {
	registerAndLookUp(ctx, registry)
	checkCompatibility(ctx, registry)
	useContext(ctx, registry)
	importSchemas(ctx, registry)
	deleteSchemas(ctx, registry)
}

func parcel(weightType string) sr.Schema {
	return sr.Schema{Schema: `{"type":"record","name":"Parcel","fields":[{"name":"weight","type":"` + weightType + `"}]}`}
}

func registerAndLookUp(ctx context.Context, registry *sr.Client) {
	expect(len(must(registry.SupportedTypes(ctx))), 3)
	first := must(registry.CreateSchema(ctx, subject, parcel("int")))
	expect(first, sr.SubjectSchema{Subject: subject, Version: 1, ID: 1, GUID: first.GUID, Schema: parcel("int")})
	second := must(registry.CreateSchema(sr.WithParams(ctx, sr.Normalize), subject, parcel("long")))
	expect(must(registry.RegisterSchema(ctx, "copy", parcel("int"), -1, -1)), 1)

	expect(must(registry.SchemaByID(ctx, 1)), first.Schema)
	expect(must(registry.SchemaTextByID(ctx, 1)), first.Schema.Schema)
	expect(must(registry.SchemaByGUID(ctx, first.GUID)).Schema, first.Schema)
	expect(must(registry.SchemaByVersion(ctx, subject, -1)), second)
	expect(must(registry.SchemaTextByVersion(ctx, subject, 1)), first.Schema.Schema)
	expect(must(registry.LookupSchema(ctx, subject, parcel("int"))), first)
	expect(must(registry.Schemas(ctx, subject)), []sr.SubjectSchema{first, second})
	expect(must(registry.SubjectVersions(ctx, subject)), []int{1, 2})
	expect(must(registry.Subjects(ctx)), []string{"copy", subject})
	expect(must(registry.Subjects(sr.WithParams(ctx, sr.Offset(1), sr.Limit(1)))), []string{subject})
	expect(must(registry.SubjectsByID(ctx, 2)), []string{subject})
	expect(must(registry.SchemaVersionsByID(ctx, 2)), []sr.SubjectVersion{{Subject: subject, Version: 2}})
	expect(len(must(registry.SchemaUsagesByID(ctx, 1))), 2)
	expect(len(must(registry.AllSchemas(ctx))), 3)
	latest := sr.WithParams(ctx, sr.LatestOnly, sr.SubjectPrefix("par"))
	expect(must(registry.AllSchemas(latest)), []sr.SubjectSchema{second})

	expect(failure(registry.SubjectVersions(ctx, "unknown")), sr.ErrSubjectNotFound)
	expect(failure(registry.SchemaByVersion(ctx, subject, 3)), sr.ErrVersionNotFound)
	expect(failure(registry.SchemaByID(ctx, 99)), sr.ErrSchemaNotFound)
	expect(failure(registry.CreateSchema(ctx, subject, parcel("heavy"))), sr.ErrInvalidSchema)
}

func checkCompatibility(ctx context.Context, registry *sr.Client) {
	expect(registry.Compatibility(ctx), []sr.CompatibilityResult{{Level: sr.CompatBackward}})
	expect(must(registry.CheckCompatibility(ctx, subject, -1, parcel("double"))).Is, true)
	result := must(registry.CheckCompatibility(sr.WithParams(ctx, sr.Verbose), subject, -2, parcel("string")))
	expect(!result.Is && strings.Contains(result.Messages[0], "weight"), true)
	expect(failure(registry.CreateSchema(ctx, subject, parcel("string"))), sr.ErrIncompatibleSchema)

	full := []sr.CompatibilityResult{{Subject: subject, Level: sr.CompatFull, Normalize: true}}
	expect(registry.SetCompatibility(ctx, sr.SetCompatibility{Level: sr.CompatFull, Normalize: true}, subject), full)
	expect(registry.Compatibility(ctx, subject), full)
	expect(must(registry.CheckCompatibility(ctx, subject, -1, parcel("double"))).Is, false)
	expect(registry.ResetCompatibility(ctx, subject), full)
	expect(failure(0, registry.Compatibility(ctx, subject)[0].Err), sr.ErrSubjectLevelCompatibilityNotConfigured)
	expect(registry.Compatibility(sr.WithParams(ctx, sr.DefaultToGlobal), subject)[0].Level, sr.CompatBackward)

	check(registry.SetCompatibility(ctx, sr.SetCompatibility{Level: sr.CompatBackward, Alias: subject}, "alias")[0].Err)
	expect(must(registry.SchemaByVersion(ctx, "alias", -1)).ID, 2)
}

func useContext(ctx context.Context, registry *sr.Client) {
	staging := sr.InContext(ctx, "staging")
	created := must(registry.CreateSchema(staging, subject, parcel("string")))
	expect([]any{created.Subject, created.ID}, []any{":.staging:" + subject, 1})
	expect(must(registry.SchemaByID(staging, 1)), parcel("string"))
	expect(must(registry.SchemaByID(ctx, 1)), parcel("int"))
	expect(must(registry.SchemaByVersion(ctx, created.Subject, 1)), created)
	expect(must(registry.Subjects(staging)), []string{created.Subject})
	expect(must(registry.Contexts(ctx)), []string{".", ".staging"})
	expect(must(registry.SchemaIDsByGUID(ctx, created.GUID)), []sr.ContextID{{Context: ".staging", ID: 1}})

	check(registry.SetCompatibility(staging, sr.SetCompatibility{Level: sr.CompatNone})[0].Err)
	expect(must(registry.CreateSchema(ctx, created.Subject, parcel("boolean"))).Version, 2)
	expect(registry.Compatibility(ctx)[0].Level, sr.CompatBackward)

	expect(failure(0, registry.DeleteContext(ctx, ".staging")), sr.ErrContextNotEmpty)
	must(registry.DeleteSubject(staging, subject, sr.SoftDelete))
	must(registry.DeleteSubject(staging, subject, sr.HardDelete))
	check(registry.DeleteContext(ctx, ".staging"))
	expect(must(registry.Contexts(ctx)), []string{"."})
}

func importSchemas(ctx context.Context, registry *sr.Client) {
	expect(registry.Mode(ctx), []sr.ModeResult{{Mode: sr.ModeReadWrite}})
	expect(failure(registry.RegisterSchema(ctx, "moved", parcel("float"), 500, 7)), sr.ErrOperationNotPermitted)
	expect(failure(0, registry.SetMode(ctx, sr.ModeImport)[0].Err), sr.ErrOperationNotPermitted)
	expect(registry.SetMode(sr.WithParams(ctx, sr.Force), sr.ModeImport), []sr.ModeResult{{Mode: sr.ModeImport}})
	moved := must(registry.CreateSchemaWithIDAndVersion(ctx, "moved", parcel("float"), 500, 7))
	expect([]int{moved.ID, moved.Version}, []int{500, 7})
	expect(failure(registry.RegisterSchema(ctx, "moved", parcel("bytes"), 500, 8)), sr.ErrOperationNotPermitted)
	check(registry.SetMode(ctx, sr.ModeReadWrite)[0].Err)

	check(registry.SetMode(ctx, sr.ModeReadOnly, "moved")[0].Err)
	expect(registry.Mode(ctx, "moved"), []sr.ModeResult{{Subject: "moved", Mode: sr.ModeReadOnly}})
	expect(failure(registry.CreateSchema(ctx, "moved", parcel("double"))), sr.ErrOperationNotPermitted)
	check(registry.ResetMode(ctx, "moved")[0].Err)
	next := must(registry.CreateSchema(ctx, "moved", parcel("double")))
	expect([]int{next.ID, next.Version}, []int{501, 8})
}

func deleteSchemas(ctx context.Context, registry *sr.Client) {
	references := []sr.SchemaReference{{Name: "Parcel", Subject: subject, Version: 1}}
	list := must(registry.CreateSchema(ctx, "lists", sr.Schema{Schema: `["null","Parcel"]`, References: references}))
	expect(must(registry.SchemaReferences(ctx, subject, 1)), []sr.SubjectSchema{list})
	expect(failure(registry.DeleteSubject(ctx, subject, sr.SoftDelete)), sr.ErrReferenceExists)

	expect(failure(0, registry.DeleteSchema(ctx, "lists", 1, sr.HardDelete)), sr.ErrSchemaVersionNotSoftDeleted)
	check(registry.DeleteSchema(ctx, "lists", 1, sr.SoftDelete))
	expect(must(registry.SubjectVersions(sr.WithParams(ctx, sr.ShowDeleted), "lists")), []int{1})
	check(registry.DeleteSchema(ctx, "lists", 1, sr.HardDelete))
	expect(must(registry.DeleteSubject(ctx, subject, sr.SoftDelete)), []int{1, 2})
	expect(failure(registry.DeleteSubject(ctx, subject, sr.SoftDelete)), sr.ErrSubjectSoftDeleted)
	expect(must(registry.DeleteSubject(ctx, subject, sr.HardDelete)), []int{1, 2})
	expect(must(registry.Subjects(sr.WithParams(ctx, sr.ShowDeleted))), []string{"copy", "moved"})
}

func expect[T any](actual, expected T) {
	if !reflect.DeepEqual(actual, expected) {
		panic(fmt.Sprintf("%+v should be %+v", actual, expected))
	}
}

// failure returns the registry's error for a call that must fail.
func failure[T any](value T, err error) *sr.Error {
	var response *sr.ResponseError
	if !errors.As(err, &response) {
		panic(fmt.Sprintf("%+v, %v should be an error of the registry", value, err))
	}
	return response.SchemaError()
}
