package aggregate

import (
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/snapshot"
)

func TestDefaultsOfAPolicy(t *testing.T) {
	t.Parallel()
	p := policyWithDefaults(snapshot.Every(5))
	if p.When == nil || p.Codec != eventstore.Msgpack || p.Logger == nil || p.Clock == nil || p.Keep != 2 || p.Queue != 128 {
		t.Errorf("got %+v, want the defaults", p)
	}
	p.Keep, p.Queue, p.Codec, p.Revision = 7, 3, eventstore.JSON, 4
	if again := policyWithDefaults(snapshot.Or(p, snapshot.Every(9))); again.Keep != 7 || again.Queue != 3 || again.Codec != eventstore.JSON || again.Revision != 4 {
		t.Errorf("got %+v, want the settings of the first policy", again)
	}
}
