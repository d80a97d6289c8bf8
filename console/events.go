package console

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/daybook-go/daybook/internal/ops/browse"
)

const typesPerPage = 100

type eventList struct {
	browse.EventPage
	Filter     url.Values
	Invalid    string // why the filter was rejected
	Categories []string
	Pager      pager
}

func eventsPage(ctx context.Context, r *request) (page, error) {
	var err error
	d := &eventList{Filter: r.query}
	if d.Categories, err = r.reader().Categories(ctx); err != nil {
		return page{}, err
	}
	if category := r.param("category"); category != "" && !slices.Contains(d.Categories, category) {
		d.Categories = append(d.Categories, category)
	}
	p := page{Template: "events", Title: "Events", Subtitle: "The events of all streams, newest first.", Data: d}
	if d.EventPage, err = readEvents(ctx, r); err != nil {
		if f := classify(err); f.status == http.StatusBadRequest { // the form stays, so that the filter can be corrected
			d.Invalid, p.status, p.Static, err = f.Text, f.status, true, nil
		}
	}
	if d.Pager = r.pager("before", ""); d.Earlier > 0 {
		d.Pager = r.pager("before", fmt.Sprint(d.Earlier))
	}
	return p, err
}

func readEvents(ctx context.Context, r *request) (browse.EventPage, error) {
	before, err := r.intParam("before")
	since, sinceErr := browse.ParseTime("since", strings.TrimSpace(r.param("since")), time.Now())
	until, untilErr := browse.ParseTime("until", strings.TrimSpace(r.param("until")), time.Now())
	if err := cmp.Or(err, sinceErr, untilErr); err != nil {
		return browse.EventPage{}, err
	}
	return r.reader().NewestEvents(ctx, browse.EventQuery{
		Tenant: r.tenant(), Types: r.listParam("type"), Categories: r.listParam("category"), Since: since, Until: until, Before: int64(before),
	})
}

// listParam returns a parameter as a filter, which is empty if the parameter is blank.
func (r *request) listParam(name string) (values []string) {
	if value := strings.TrimSpace(r.param(name)); value != "" {
		values = append(values, value)
	}
	return values
}

func eventTypesPage(ctx context.Context, r *request) (page, error) {
	types, err := r.reader().EventTypes(ctx)
	text, next := strings.TrimSpace(r.param("type")), ""
	types = slices.DeleteFunc(types, func(t browse.EventType) bool { return t.Type <= r.param("after") || !strings.Contains(t.Type, text) })
	if len(types) > typesPerPage {
		types, next = types[:typesPerPage], types[typesPerPage-1].Type
	}
	return page{Template: "event-types", Title: "Event types", Subtitle: "The declared types, with their versions, fields and consumers.", Static: true, Data: struct {
		Text  string
		Types []browse.EventType
		Pager pager
	}{text, types, r.pager("after", next)}}, err
}
