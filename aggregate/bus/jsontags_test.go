package bus_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
)

func TestJSONTagsCannotDropACommandField(t *testing.T) {
	t.Parallel()
	type withdraw struct {
		Account string `json:"-"`
	}
	defer func() {
		if text := fmt.Sprint(recover()); !strings.Contains(text, "field withdraw.Account") {
			t.Errorf("got %s, want a panic that names the field", text)
		}
	}()
	bus.TypeOf[withdraw]("withdraw", bus.EncodedAs(eventstore.MsgpackJSONTags))
}
