package console_test

import (
	"testing"

	"github.com/daybook-go/daybook/console"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

func TestTagsAreListedAndShownWithTheirEvent(t *testing.T) {
	t.Parallel()
	type seated struct{ Course string }
	app, _ := emptyApp(t)
	store, err := app.Open(t.Context())
	livetest.Check(t, err)
	catalog := eventstore.NewCatalog(eventstore.TypeOf[seated]("student.seated", eventstore.Tagged("course", func(e seated) string { return e.Course })))
	livetest.InstallTags(t, app.Pool(), catalog)
	e, err := catalog.Encode(seated{"algebra"})
	livetest.Check(t, err)
	_, err = store.Append(t.Context(), eventstore.To(eventstore.NewStreamID("student", "1"), eventstore.NoStream, e))
	livetest.Check(t, err)

	viewer := visit(t, app, console.User{Name: "ada", Role: console.Viewer})
	viewer.get("").want(200, "course tag ready 100% student.seated")
	viewer.get("stream?id=student-1&version=1").want(200, "Tag course").lacks("algebra")
	visit(t, app, console.User{Name: "ada", Role: console.Viewer, Payloads: true}).get("stream?id=student-1&version=1").want(200, `Tag course "algebra"`)
}
