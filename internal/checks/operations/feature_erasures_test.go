package operations

import (
	"cmp"

	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
)

// erasures has a forgotten person and a deleted stream.
var erasures = feature{
	name: "erasures",
	fill: func(t *tenant) {
		for _, r := range []erasure.Request{{Subject: "erin"}, {Stream: t.stream("account", "deleted").String()}} {
			r.Tenant = t.storedName()
			r.Actor = t.mark("support")
			r.Reason = t.mark("ticket 1")
			t.must(t.shop().Erasures().Start(t.ctx(), r))
		}
	},
	read: func(t *tenant) {
		for s, err := range t.shop().Erasures().All(t.Context()) {
			t.must(err)
			if s.Tenant != t.storedName() || s.Moved {
				continue
			}
			name := cmp.Or(s.Subject, "the tenant")
			for _, id := range accountIDs {
				if s.Stream == t.stream("account", id).String() {
					name = "stream " + id
				}
			}
			t.note("record of "+name, []any{s.Actor, s.Reason, "complete:", s.Complete()}, nil)
		}
	},
}
