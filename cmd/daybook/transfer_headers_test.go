package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// numberedHeaders returns n headers whose name and value have size bytes together.
func numberedHeaders(n, size int) map[string]string {
	headers := map[string]string{}
	for i := range n {
		headers[fmt.Sprintf("%06d", i)] = strings.Repeat("x", size-6)
	}
	return headers
}

func TestHeadersAreLimitedUnlessAStoreHasThem(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	ctx, source := t.Context(), newTransferStore(t)
	store := livetest.Store(t, source.pool, pgstore.Config{})
	for _, c := range []struct {
		count, size int
		want        string
	}{
		{1000, 6, ""},
		{128, 8192, ""},
		{1001, 6, `headers "1001 entries" are more than 1000`},
		{129, 8192, `headers "1056768 bytes" are larger than 1 MiB`},
	} {
		headers, stream := numberedHeaders(c.count, c.size), eventstore.NewStreamID("a", fmt.Sprint(c.count))
		shared := eventstore.WithMetadata(ctx, eventstore.Metadata{Headers: headers})
		_, err := store.Append(shared, eventstore.To(stream, eventstore.NoStream, eventstore.EventData{Type: "t"}))
		if c.want == "" {
			livetest.Check(t, err)
			continue
		}
		if !errors.Is(err, eventstore.ErrInvalid) {
			t.Errorf("%d headers: got %v, want ErrInvalid", c.count, err)
		}
		line, err := json.Marshal(map[string]any{"stream": "b-1", "type": "t", "data": 1, "headers": headers})
		livetest.Check(t, err)
		wantContains(t, source.fail(numberedEvents(1)+string(line), "import", "-"), "line 2: "+c.want, "payload")
	}

	// Earlier releases had no limit.
	encoded, err := protocol.EncodeHeaders(numberedHeaders(2000, 1000))
	livetest.Check(t, err)
	livetest.Exec(t, source.pool, `ALTER TABLE daybook.events DISABLE TRIGGER refuse_change`)
	livetest.Exec(t, source.pool, `UPDATE daybook.events SET headers = $1 WHERE stream_id = 'a-128'`, encoded)
	imported, copied := newTransferStore(t), newTransferStore(t)
	imported.run(source.run("", "export"), "import", "-", "--run-sagas")
	imported.wantContentOf(source)
	_, err = livetest.Store(t, copied.pool, pgstore.Config{}).Import(ctx, store.ReadAll(ctx, eventstore.Position{}, eventstore.Filter{}), pgstore.ImportConfig{})
	livetest.Check(t, err)
	copied.wantContentOf(source)
}
