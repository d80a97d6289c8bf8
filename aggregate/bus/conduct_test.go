package bus_test

import (
	"context"
	"testing"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/command/conduct"
)

func TestOnlyDeclaredMiddlewareHasALevel(t *testing.T) {
	t.Parallel()
	wrapper := func(next bus.Handler) bus.Handler {
		t.Error("the application's middleware was called")
		return bus.Validate()(next)
	}
	for name, tt := range map[string]struct {
		middleware bus.Middleware
		want       conduct.Level
	}{
		"Validate":            {bus.Validate(), conduct.Inert},
		"Log":                 {bus.Log(nil), conduct.Inert},
		"Authorize":           {bus.Authorize(func(context.Context, *bus.Command) error { return nil }), conduct.Inert},
		"Observing":           {bus.Observing(wrapper), conduct.Inert},
		"Retry":               {bus.Retry(aggregate.Retry{}), conduct.Passive},
		"declared elsewhere":  {conduct.Declare(conduct.Inert, wrapper), conduct.Inert},
		"declared again":      {conduct.Declare(conduct.Unknown, bus.Validate()), conduct.Unknown},
		"wrapper of Validate": {wrapper, conduct.Unknown},
		"nil":                 {nil, conduct.Unknown},
	} {
		if got := conduct.Of(tt.middleware); got != tt.want {
			t.Errorf("%s has level %d, want %d", name, got, tt.want)
		}
	}
}
