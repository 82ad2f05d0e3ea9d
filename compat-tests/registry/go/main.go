// franz-go's client for the registry. Each format: a reference, a new version, and a change that is refused.
// Usage: go run . REGISTRY_URL
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/twmb/franz-go/pkg/sr"
)

type format struct {
	kind sr.SchemaType
	// The order has a place for the type of a field. The third type is incompatible.
	reference, item, order string
	types                  [3]string
}

var formats = []format{
	{
		sr.TypeAvro, "Item", `{"type": "record", "name": "Item", "fields": []}`,
		`{"type": "record", "name": "Order", "fields": [{"name": "item", "type": "Item"}, {"name": "n", "type": "%s"}]}`,
		[3]string{"int", "long", "string"},
	},
	{
		sr.TypeJSON, "item.json", `{"type": "object"}`,
		`{"type": "object", "properties": {"item": {"$ref": "item.json"}, "n": {"type": "%s"}}}`,
		[3]string{"integer", "number", "string"},
	},
	{
		sr.TypeProtobuf, "item.proto", `syntax = "proto3"; message Item {}`,
		`syntax = "proto3"; import "item.proto"; message Order { Item item = 1; %s n = 2; }`,
		[3]string{"int32", "int64", "string"},
	},
}

func must[T any](value T, err error) T {
	check(err == nil, err)
	return value
}

func check(holds bool, what any) {
	if !holds {
		panic(what)
	}
}

func main() {
	ctx, client := context.Background(), must(sr.NewClient(sr.URLs(os.Args[1])))
	for _, f := range formats {
		subject := "go-" + f.kind.String()
		item := must(client.CreateSchema(ctx, subject+"/item", sr.Schema{Type: f.kind, Schema: f.item}))
		order := func(index int) sr.Schema {
			references := []sr.SchemaReference{{Name: f.reference, Subject: item.Subject, Version: item.Version}}
			return sr.Schema{Type: f.kind, Schema: fmt.Sprintf(f.order, f.types[index]), References: references}
		}
		for index := range 2 {
			created := must(client.CreateSchema(ctx, subject, order(index)))
			found := must(client.LookupSchema(ctx, subject, must(client.SchemaByID(ctx, created.ID))))
			check(found.ID == created.ID && found.Version == index+1, "the stored schema finds its version")
		}
		check(len(must(client.SchemaReferences(ctx, item.Subject, 1))) == 2, "both versions refer to the item")
		check(!must(client.CheckCompatibility(ctx, subject, -1, order(2))).Is, "the third type is incompatible")
		_, err := client.CreateSchema(ctx, subject, order(2))
		var refused *sr.ResponseError
		check(errors.As(err, &refused) && refused.StatusCode == 409, "the third type is refused")
		set := client.SetCompatibility(ctx, sr.SetCompatibility{Level: sr.CompatNone}, subject)[0]
		check(must(set.Level, set.Err) == sr.CompatNone, "the level is set")
		must(client.CreateSchema(ctx, subject, order(2)))
		check(slices.Equal(must(client.DeleteSubject(ctx, subject, sr.SoftDelete)), []int{1, 2, 3}), "all are deleted")
		fmt.Println("ok", subject)
	}
}
