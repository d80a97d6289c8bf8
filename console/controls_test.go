package console_test

import (
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestPagesReplaceControlCharacters(t *testing.T) {
	testscale.Long(t)
	const (
		controls = "\x1b\x7f\u0085\u202e\u2066\u200f\u2028"
		ordinary = "שלום👩\u200d💻\u00a0z"
		text     = controls + ordinary
	)
	d := newDepot(t)
	d.install(d.view(1))
	livetest.Exec(t, d.pool, `UPDATE daybook.consumers SET state = 'stopped', reason = $1`, text)
	appendToTab(t, d.app, text, slices.Repeat([]eventstore.EventData{oldCharge}, 30)...) // two pages, so the version form appears

	stream := d.get(d.get("streams").linkTo("stream?")).want(200, `name="id" value="tab-`+text+`"`)
	stream.body = strings.Replace(stream.body, `name="id" value="tab-`+text, "", 1) // the form must submit the exact ID
	for _, page := range []response{stream, d.get("streams"), d.get(parcelsPage), d.get("search?q=" + url.QueryEscape(text))} {
		page.want(200, strings.Repeat("\uFFFD", 7)+ordinary).lacks(strings.Split(controls, "")...)
	}
}
