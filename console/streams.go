package console

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/daybook-go/daybook/internal/ops/browse"
)

const (
	streamsPerPage = 50
	eventsPerPage  = 25
	maxChanges     = 100
	// A state after more than autoReplay events is computed only on request, for at most replayTimeout.
	autoReplay    = 2000
	replayTimeout = 7 * time.Second
)

func (r *request) reader() browse.Reader {
	return browse.Reader{DB: r.pool, Schema: r.schema, HidePayloads: !r.user.Payloads}
}

func streamsPage(ctx context.Context, r *request) (page, error) {
	filter := browse.StreamFilter{Category: r.param("category"), Prefix: strings.TrimSpace(r.param("prefix")), Tenant: r.tenant()}
	streams, next, err := r.reader().Streams(ctx, filter, r.param("after"), streamsPerPage)
	if err != nil {
		return page{}, err
	}
	categories, err := r.reader().Categories(ctx)
	return page{Template: "streams", Title: "Streams", Subtitle: "Each stream holds the events of one entity.", Data: struct {
		browse.StreamFilter
		Categories []string
		Streams    []browse.Stream
		Pager      pager
	}{filter, categories, streams, r.pager("after", next)}}, err
}

type streamView struct {
	browse.Stream
	Related        keyMatches
	Events         []browse.Event
	Earlier, Later int64 // versions on the neighboring pages, or 0
	Selected       browse.Event
	Tree           traceView

	Registered  bool          // the App has the stream's aggregate
	State       *browse.State // nil until a long replay is requested
	MoreChanges int
}

// streamPage shows one event, by default the last, and the page of events that contains it.
func streamPage(ctx context.Context, r *request) (page, error) {
	if r.param("id") == "" {
		return page{Redirect: link("streams")}, nil
	}
	stream, err := r.reader().Stream(ctx, r.param("id"))
	if errors.Is(err, browse.ErrNotFound) {
		return page{}, notFound("Stream %q has no events. Search for its key, or look in the list of streams.", r.param("id"))
	} else if err != nil {
		return page{}, err
	}
	if stream.EventsRemoved() {
		return page{Template: "stream_deleted", Title: stream.ID, Badge: "deleted", Data: stream.Deletion}, nil
	}
	v := &streamView{Stream: stream}
	if err := v.readEvents(ctx, r); err != nil {
		return page{}, err
	}
	related, err := r.reader().OfStream(ctx, stream, v.Selected.Version)
	if err != nil {
		return page{}, err
	}
	if v.Related, err = r.viewOverview(related); err != nil {
		return page{}, err
	}
	v.Tree.Current = v.Selected.ID.String()
	query := browse.TraceQuery{ID: v.Selected.TraceID(), Tenant: v.Selected.Owner, Near: v.Selected.Position.Ordinal(), Scan: previewScan, Limit: eventsPerPage}
	if v.Tree.Trace, err = r.reader().Trace(ctx, query); err != nil {
		return page{}, err
	}
	r.hideTraceErrors(v.Tree.Trace)
	for _, s := range v.Tree.Sagas { // their keys may differ from the stream's
		if !slices.ContainsFunc(v.Related.Sagas, func(o browse.Saga) bool { return o.Name == s.Name && o.Key == s.Key }) {
			v.Related.Sagas = append(v.Related.Sagas, s)
		}
	}
	p := page{Template: "stream", Title: stream.ID, Subtitle: plural(stream.Version, "event"), Data: v, Static: r.param("replay") != ""}
	if stream.Deletion != nil {
		p.Badge, p.Subtitle = "deleted", p.Subtitle+", "+stream.Deletion.String()
	} else if stream.Closed {
		p.Badge = "closed"
	}
	return p, v.readState(ctx, r)
}

func (v *streamView) readEvents(ctx context.Context, r *request) error {
	requested, err := r.intParam("version")
	if err != nil {
		return err
	}
	version := cmp.Or(int64(requested), v.Version)
	selected, _, err := r.reader().Events(ctx, v.Stream, version-1, 1)
	if len(selected) == 0 {
		return cmp.Or(err, notFound("Stream %q has no version %d. Its last version is %d.", v.ID, version, v.Version))
	}
	v.Selected, v.Earlier = selected[0], (version-1)/eventsPerPage*eventsPerPage
	if requested == 0 {
		v.Earlier = max(0, version-eventsPerPage)
	}
	next := int64(0)
	if v.Events, next, err = r.reader().Events(ctx, v.Stream, v.Earlier, eventsPerPage); next > 0 && next < version {
		v.Events, v.Earlier, next = selected, version-1, version // large payloads ended the page early
	}
	if next > 0 && next < v.Version {
		v.Later = next + 1
	}
	return err
}

func (v *streamView) readState(ctx context.Context, r *request) error {
	category, _, _ := strings.Cut(v.ID, "-")
	typ, registered := r.console.app.Aggregate(category)
	if v.Registered = registered; !registered || !r.user.Payloads || v.Selected.Version > autoReplay && r.param("replay") == "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, replayTimeout)
	defer cancel()
	state, err := r.reader().State(ctx, typ, v.ID, v.Selected.Version)
	if err != nil && ctx.Err() != nil {
		state.Failure, err = "the replay took more than "+duration(replayTimeout)+": select an earlier version", nil
	}
	if len(state.Changes) > maxChanges {
		state.Changes, v.MoreChanges = state.Changes[:maxChanges], len(state.Changes)-maxChanges
	}
	v.State = &state
	return err
}

// Without the correlation index, a trace scans this many positions.
const (
	previewScan = 20_000 // as part of another page
	traceScan   = 100_000
	wideScan    = 2_000_000 // on request
)

const nodesPerPage = 200

type traceView struct {
	browse.Trace
	Current string // the ID of the node to highlight
	// Links that continue an incomplete trace. Each is empty where it does not apply.
	EarlierURL, LaterURL, WiderURL string
}

// Elapsed is the time from the first node to n.
func (v traceView) Elapsed(n *browse.Node) string { return duration(n.At.Sub(v.Nodes[0].At)) }

func tracePage(ctx context.Context, r *request) (page, error) {
	from, err := r.intParam("from")
	if err != nil {
		return page{}, err
	}
	near, err := r.intParam("near")
	if err != nil {
		return page{}, err
	}
	query := browse.TraceQuery{ID: r.param("id"), Tenant: r.tenant(), From: int64(from), Near: int64(near), Scan: traceScan, Limit: nodesPerPage}
	if r.param("wide") != "" {
		query.Scan = wideScan
	}
	t, err := r.reader().Trace(ctx, query)
	r.hideTraceErrors(t)
	v := traceView{Trace: t}
	if t.Earlier > 0 {
		v.EarlierURL = r.addressWith("from", t.Earlier)
	}
	if t.Later > 0 {
		v.LaterURL = r.addressWith("from", t.Later)
	}
	costly := !t.Indexed && t.End > traceScan
	if costly && query.Scan < wideScan {
		v.WiderURL = r.addressWith("wide", 1, "from", "")
	}
	return page{
		Template: "trace", Title: "Trace " + t.ID, Subtitle: "Events and commands with this correlation ID, each below its cause.", Data: v, Static: costly,
	}, err
}
