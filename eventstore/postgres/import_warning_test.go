package postgres_test

import (
	"strings"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestImportWarnsOfSagasAndSubscriptions(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	var log livetest.LogBuffer
	store, pool := freshStore(t, postgres.Config{Logger: log.Logger()})
	mustExec(t, pool, `INSERT INTO daybook.consumers (consumer, version, kind, source)
		VALUES ('saga-checkout', 1, 'saga', ''), ('subscribed', 1, 'projection', 'topic orders'), ('local', 1, 'projection', '')`)
	for _, publish := range []bool{true, false} {
		_, err := store.Import(t.Context(), func(func(eventstore.RecordedEvent, error) bool) {}, postgres.ImportConfig{Publish: publish})
		livetest.Check(t, err)
		if got := log.String(); !strings.Contains(got, "saga-checkout") || strings.Contains(got, "subscribed") == publish || strings.Contains(got, "local") {
			t.Errorf("with Publish %t:\n%s", publish, got)
		}
	}
}
