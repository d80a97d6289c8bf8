package eventstoretest

import (
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/evolution/shape"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/testkit/shapetest"
)

// CheckShapes compares the event types of a catalog with the golden file at path. It needs no database.
//
//	eventstoretest.CheckShapes(t, "testdata/shapes.json", Events)
//
// The test fails, with the declaration that fixes it, if the catalog would lose data of any recorded version. It also
// fails if the file is missing or lacks a new field or type. Run it with DAYBOOK_UPDATE_SHAPES=1 to write the file, and
// commit that. An update retains earlier versions and never accepts an incompatible change.
//
// Give each call its own file; [eventstore.Join] combines catalogs. daybooktest.CheckShapes also covers saga state and
// commands.
func CheckShapes(t testing.TB, path string, events *eventstore.Catalog) {
	t.Helper()
	if events == nil {
		t.Fatal("eventstoretest: CheckShapes: the catalog is nil: pass the result of NewCatalog")
	}
	shapetest.Check(t, path, shape.Scope{Name: "events", Set: shape.Set{Kind: shape.Event, Types: upcast.Of(events)}})
}
