package dispatch

import (
	"reflect"
	"strings"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/saga/flow"
)

// ResultOf returns the type of the result that the commands of a Go type declare, or nil. The manager calls it for
// every step that folds the result of its command.
func (s *SagaSender) ResultOf(payload reflect.Type) reflect.Type {
	for name, chain := range inner.Of(s.bus).StoredTypes() {
		if info := inner.Of(s.bus).RouteInfo(name); !info.Call && chain.GoType() == payload {
			return info.Result
		}
	}
	return nil
}

// encodeForSaga encodes the declared result of a saga's command like that of a call, because JSON could lose a part of it.
// It returns any other result unchanged.
func (d *Dispatcher) encodeForSaga(c bus.Command, result any) any {
	if result == nil || reflect.TypeOf(result) != inner.Of(d.bus).RouteInfo(c.Type).Result {
		return result
	}
	if saga, ok := strings.CutPrefix(c.Scope, sagaScope("")); !ok || c.ReplyTo != sagaReplies(saga) {
		return result
	}
	return flow.EncodeResult(result)
}
