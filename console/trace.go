package console

import (
	"context"
	"strings"

	"github.com/daybook-go/daybook/internal/ops/browse"
)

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
	query := browse.TraceQuery{ID: r.param("id"), From: int64(from), Near: int64(near), Scan: traceScan, Limit: nodesPerPage}
	if r.param("wide") != "" {
		query.Scan = wideScan
	}
	t, err := r.reader().Trace(ctx, query)
	r.hideTraceErrors(ctx, t)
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

func searchPage(ctx context.Context, r *request) (page, error) {
	text := strings.TrimSpace(r.param("q"))
	if text == "" {
		return page{Redirect: link("streams")}, nil
	}
	matches, err := r.reader().Search(ctx, r.param("q"))
	if err != nil {
		return page{}, err
	}
	names, err := searchNames(ctx, r, text)
	if err != nil {
		return page{}, err
	}
	t, err := r.reader().Trace(ctx, browse.TraceQuery{ID: text, Scan: previewScan, Limit: eventsPerPage})
	r.hideMatchErrors(ctx, matches)
	r.hideTraceErrors(ctx, t)
	if len(matches.Sagas) == 0 {
		matches.Sagas = t.Sagas
	}
	return page{Template: "search", Title: "Results for “" + text + "”", Data: struct {
		browse.Matches
		Names []nameMatch
		Tree  traceView
	}{matches, names, traceView{Trace: t}}}, err
}
