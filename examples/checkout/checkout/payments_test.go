package checkout

import (
	"context"
	"net/http"
	"reflect"
	"testing"
	"time"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/examples/checkout/provider"
)

func TestClassify(t *testing.T) {
	t.Parallel()
	declined := &provider.StatusError{Status: http.StatusPaymentRequired, Final: true}
	silent := &provider.StatusError{Status: http.StatusGatewayTimeout, Final: true}
	busy := &provider.StatusError{Status: http.StatusServiceUnavailable, RetryAfter: 3 * time.Second}
	slow := &provider.StatusError{Status: http.StatusGatewayTimeout}
	for err, want := range map[error]error{
		nil: nil, context.DeadlineExceeded: context.DeadlineExceeded, slow: slow,
		declined: bus.Refuse("card_declined", declined), silent: bus.Permanent(silent), busy: bus.RetryAfter(3*time.Second, busy),
	} {
		if got := classify(err); !reflect.DeepEqual(got, want) {
			t.Errorf("classify(%v) = %#v, want %#v", err, got, want)
		}
	}
}
