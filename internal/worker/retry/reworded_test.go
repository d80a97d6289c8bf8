package retry_test

import (
	"fmt"
	"testing"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/worker/retry"
)

// The fingerprints are those that release c481233 computes for the same failures.
func TestRewordedErrorsKeepTheirFingerprints(t *testing.T) {
	t.Parallel()
	var number int
	for want, err := range map[string]error{
		"8c8c4dcd94efb21d": aggregate.ErrMisuse,
		"88829495ef9a931b": fmt.Errorf("send: %w", aggregate.ErrVersion),
		"984b1e6a5f2d7fe0": aggregate.ErrRefused,
		"0c58ff4985d43fbd": eventstore.Msgpack.Unmarshal([]byte{1, 2}, &number),
	} {
		if got := fingerprintOf(err); got != want {
			t.Errorf("%v: got %s, want %s", err, got, want)
		}
	}
}

func TestReleasedWordingKeepsVariableParts(t *testing.T) {
	t.Parallel()
	table := retry.ParseWording("# comment\r\nkey %q has no row %d\t%q lacks %d rows\r\n%s failed to decode\t%s is unreadable\n")
	for message, want := range map[string]string{
		`load: key "a" has no row 7`: `load: "a" lacks 7 rows`,
		"Order failed to decode: x":  "Order is unreadable: x",
		`key "a" is missing`:         `key "a" is missing`,
	} {
		if got := table.Released(message); got != want {
			t.Errorf("%s: got %q, want %q", message, got, want)
		}
	}
}
