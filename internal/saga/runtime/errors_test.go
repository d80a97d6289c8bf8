package runtime

import (
	"errors"
	"testing"

	"github.com/daybook-go/daybook/internal/saga/flow"
)

func TestErrorsNameTheirInstanceOnce(t *testing.T) {
	t.Parallel()
	ref := flow.Ref{Saga: "order", Key: "n1", Run: 1}
	for text, want := range map[string]string{
		`saga: order "n1" run 1: prepare`: `saga: order "n1" run 1: prepare`,
		"saga: begin: there is no event":  `saga: begin order "n1" run 1: saga: begin: there is no event`,
		"closed":                          `saga: begin order "n1" run 1: closed`,
	} {
		cause := errors.New(text)
		if err := instanceError("begin ", ref, cause); err.Error() != want || !errors.Is(err, cause) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}
