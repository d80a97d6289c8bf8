package main

import (
	"errors"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

const twoOrders = `{"stream":"order-1","type":"placed","data":{"note":"first-marker"}}
{"stream":"order-2","type":"placed","data":{"note":"second-marker"}}
`

func (s transferStore) wantDeleted(id string) {
	s.t.Helper()
	var got error
	for _, got = range livetest.Store(s.t, s.pool, pgstore.Config{}).ReadStream(s.t.Context(), eventstore.NewStreamID("order", id), eventstore.Range{}) {
	}
	if !errors.Is(got, eventstore.ErrStreamDeleted) {
		s.t.Errorf("read order-%s: got %v", id, got)
	}
	wantContains(s.t, s.fail(twoOrders, "import", "-"), "was deleted in this store")
}

func TestStreamDeleteSurvivesRestoreAndTransfer(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	source, restored := newTransferStore(t), newTransferStore(t)
	source.run(twoOrders, "import", "-")
	restored.run(source.run("", "export"), "import", "-")
	expect := commandChecker(t, pgtest.URL(source.pool))
	expect(1, "--reason is required", "stream", "delete", "order-2", "--yes")
	expect(exitRefused, "give --yes", "stream", "delete", "order-2", "--reason=r")
	expect(exitRefused, `no stream "order-3"`, "stream", "delete", "order-3", "--reason=r", "--yes")
	expect(0, "is closed", "stream", "delete", "order-2", "--reason=ticket 7", "--actor=support", "--yes", "--no-wait")
	during := source.run("", "export")
	// An earlier release wrote these rows for snapshot stores outside the database. They stop nothing.
	livetest.Exec(t, source.pool, `INSERT INTO daybook.shapes (scope, revision, record) VALUES
		('erased snapshots', 1, '{"order": "0001-01-01T00:00:00Z"}'), ('outside snapshots order', 1, '{"since": "2020-01-01T00:00:00Z", "personal": true}')`)
	expect(0, "is deleted (1 event)", "stream", "delete", "order-2", "--reason=again", "--yes")
	expect(0, "stream order-2", "erasure", "list")
	expect(0, "no defects", "check")
	wantContains(t, expect(0, "deleted", "stream", "show", "order-2"), "support", "ticket 7")
	expect(0, "deleted", "stream", "list")
	source.wantDeleted("2")

	after, list := source.run("", "export"), source.run("", "erasure", "export")
	if strings.Contains(after, "second-marker") || strings.Contains(list, "subject") { // an earlier release requires a subject
		t.Errorf("got the exports\n%s\n%s", after, list)
	}
	wantContains(t, restored.fail(after, "import", "-"), "daybook stream delete")
	restored.run(list, "erasure", "import", "-", "--wait")
	restored.wantDeleted("2")
	for _, export := range []string{during, after} {
		target := newTransferStore(t)
		target.run(export, "import", "-")
		target.run(export, "import", "-")
		target.wantDeleted("2")
		target.run("", "check")
		if again := target.run("", "export"); !strings.Contains(again, "first-marker") || strings.Contains(again, "second-marker") {
			t.Errorf("the target exports\n%s", again)
		}
	}
}
