package commandhttp_test

import (
	"net/http"
	"testing"
)

func TestInvalidCommandDoesNotReachAnApplicationsQueue(t *testing.T) {
	t.Parallel()
	f, q := newAsyncFixture(t, nil)
	const path = "/accounts/a/withdrawals"
	operationID(t, f.send(t, http.MethodPost, path, `{"cents": 1}`, "Idempotency-Key: used", preferAsync))
	for _, key := range []string{"used", "new"} {
		if a := f.send(t, http.MethodPost, path, `{"cents": 0}`, "Idempotency-Key: "+key, preferAsync); a.status != http.StatusUnprocessableEntity {
			t.Errorf("%s key: got status %d, want 422", key, a.status)
		}
	}
	if len(q.all) != 1 {
		t.Errorf("got %d queued commands, want only the valid one", len(q.all))
	}
}
