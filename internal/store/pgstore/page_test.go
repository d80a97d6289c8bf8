package pgstore_test

import (
	"context"
	"errors"
	"iter"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/store/pagesize"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestPageBytes(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	store := livetest.Store(t, pgtest.New(t), pgstore.Config{Routes: []eventstore.Route{{Topic: "t"}, {Topic: "u"}}})
	stream := eventstore.StreamID{Category: "file", ID: "1"}
	var events []eventstore.EventData
	for _, size := range []int{500, 500, 5000, 999, 0, 1, 0, 10} {
		events = append(events, eventstore.EventData{Type: "saved", Data: make([]byte, size)})
	}
	events[6].Metadata.Headers = map[string]string{"note": strings.Repeat("x", 1000)}
	appended, err := store.Append(ctx, eventstore.To(stream, eventstore.NoStream, events...))
	if err != nil {
		t.Fatal(err)
	}
	partition := appended.Token.Marks()[0].Partition
	type position = eventstore.Position
	outbox := func(after position, topic string, bytes int) (protocol.Page, error) {
		page, err := store.Outbox().ReadPage(ctx, protocol.OutboxQuery{
			Topic: topic, Partition: protocol.AllPartitions, After: after, Limit: 100, PageBytes: bytes,
		})
		result := protocol.Page{Through: page.Through}
		for _, m := range page.Messages {
			if m.Topic == "u" { // Topic u comes second at each position, and a page must not cut it off.
				result.Events = append(result.Events, m.RecordedEvent)
			}
		}
		return result, err
	}
	for name, read := range map[string]func(position, eventstore.Filter) (protocol.Page, error){
		"log": func(after position, f eventstore.Filter) (protocol.Page, error) {
			return store.Log().ReadPage(ctx, after, f, 100)
		},
		"filtered log": func(after position, f eventstore.Filter) (protocol.Page, error) {
			f.Types = []string{"saved"}
			return store.Log().ReadPage(ctx, after, f, 100)
		},
		"key": func(after position, f eventstore.Filter) (protocol.Page, error) {
			return store.Log().ReadSequence(ctx, partition, stream.String(), after, position{}, f, 100)
		},
		"one topic": func(after position, f eventstore.Filter) (protocol.Page, error) {
			return outbox(after, "u", f.PageBytes)
		},
		"two topics": func(after position, f eventstore.Filter) (protocol.Page, error) {
			return outbox(after, "", 2*f.PageBytes)
		},
	} {
		for limit, want := range map[int][]int{0: {8}, 1000: {2, 1, 3, 1, 1}} {
			var got []int
			for after := (position{}); len(got) <= len(want); {
				page, err := read(after, eventstore.Filter{PageBytes: limit})
				if err != nil {
					t.Fatalf("%s: %v", name, err)
				}
				if page.Through == after {
					break
				}
				got, after = append(got, len(page.Events)), page.Through
			}
			if !slices.Equal(got, want) {
				t.Errorf("%s, PageBytes %d: pages of %v events, want %v", name, limit, got, want)
			}
		}
	}
	if _, err := store.Log().ReadPage(ctx, position{}, eventstore.Filter{PageBytes: -1}, 100); !errors.Is(err, eventstore.ErrInvalid) {
		t.Errorf("negative PageBytes: got %v, want ErrInvalid", err)
	}
}

// meteredConn counts the bytes received.
type meteredConn struct {
	net.Conn
	received *atomic.Int64
}

func (c meteredConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.received.Add(int64(n))
	return n, err
}

func TestIteratorsFetchOnePageOfBytesAtATime(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	ctx, cfg := t.Context(), pgtest.New(t).Config()
	var received atomic.Int64
	dial := cfg.ConnConfig.DialFunc
	cfg.ConnConfig.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dial(ctx, network, address)
		return meteredConn{conn, &received}, err
	}
	pool := livetest.Connect(t, cfg)
	store := livetest.Store(t, pool, pgstore.Config{})
	const size = pagesize.Bytes / 2
	stream := eventstore.StreamID{Category: "file", ID: "1"}
	events := slices.Repeat([]eventstore.EventData{{Type: "saved", Data: make([]byte, size)}}, 5)
	if _, err := store.Append(ctx, eventstore.To(stream, eventstore.NoStream, events...)); err != nil {
		t.Fatal(err)
	}
	// want is the number of events fetched just before each event is yielded.
	check := func(name string, all iter.Seq2[eventstore.RecordedEvent, error], want ...int64) {
		var got []int64
		for e, err := range all {
			if got = append(got, received.Swap(0)/size); err != nil || int(e.Version) != len(got) {
				t.Fatalf("%s: version %d at index %d: %v", name, e.Version, len(got), err)
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: fetched %v, want %v", name, got, want)
		}
	}
	check("stream", store.ReadStream(ctx, stream, eventstore.Range{}), 2, 0, 2, 0, 1)
	check("stream with limit", store.ReadStream(ctx, stream, eventstore.Range{Limit: 3}), 2, 0, 1)
	check("log", store.ReadAll(ctx, eventstore.Position{}, eventstore.Filter{}), 2, 0, 2, 0, 1)
	check("log with limit", store.ReadAll(ctx, eventstore.Position{}, eventstore.Filter{Limit: 3}), 2, 0, 1)
	_, tail, err := store.Snapshots().Load(ctx, stream, "state", 0)
	if err != nil {
		t.Fatal(err)
	}
	check("snapshot load", tail, 2, 0, 2, 0, 1)
}
