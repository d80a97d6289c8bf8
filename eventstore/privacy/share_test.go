package privacy

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/daybook-go/daybook/internal/privacy/keyring"
)

func TestSharedStatementKeepsCallsApart(t *testing.T) {
	errRefused := errors.New("refused")
	for _, c := range []struct {
		name string
		// calls wait, in this order, behind a statement for "first". A subject says how its call behaves.
		calls []string
		want  []string // the later statements, sorted
		fails map[string]error
	}{
		{"shared", []string{"a", "b", "c"}, []string{"a b c"}, nil},
		{"failure", []string{"a", "refused"}, []string{"a", "a refused", "refused"}, map[string]error{"refused": errRefused}},
		{"lock", []string{"a", "locked"}, []string{"a", "a locked", "locked"}, map[string]error{"locked": context.DeadlineExceeded}},
		{"cancelled leader", []string{"impatient", "b"}, []string{"b impatient"}, map[string]error{"impatient": context.DeadlineExceeded}},
		{"rotation", []string{"a", "rotated", "c"}, []string{"a c", "rotated"}, nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var mu sync.Mutex
				var statements []string
				s := newSharedStatement(t.Context(), func(ctx context.Context, k keyring.Keys) (keyring.Keys, error) {
					took := 10 * time.Millisecond
					if slices.Contains(k.Subjects, "first") || slices.Contains(k.Subjects, "locked") {
						took = time.Hour
					}
					mu.Lock()
					statements = append(statements, strings.Join(slices.Sorted(slices.Values(k.Subjects)), " "))
					mu.Unlock()
					if slices.Contains(k.Subjects, "refused") {
						return keyring.Keys{}, errRefused
					}
					select {
					case <-time.After(took):
						return k, nil
					case <-ctx.Done():
						return keyring.Keys{}, ctx.Err()
					}
				})
				var all sync.WaitGroup
				for _, subject := range append([]string{"first"}, c.calls...) {
					keys := keyring.Keys{Subjects: []string{subject}}
					timeout := keyTimeout
					want := c.fails[subject]
					switch subject {
					case "first":
						want = context.DeadlineExceeded
					case "impatient":
						timeout = sharePatience + time.Millisecond
					case "rotated":
						keys.Root = []byte("next")
					}
					all.Go(func() {
						ctx, cancel := context.WithTimeout(t.Context(), timeout)
						defer cancel()
						got, err := s.call(ctx, keys)
						if !errors.Is(err, want) || err == nil && !slices.Contains(got.Subjects, subject) {
							t.Errorf("%s: got %q and error %v, want its subject or error %v", subject, got.Subjects, err, want)
						}
					})
					synctest.Wait()
				}
				all.Wait()
				if got := slices.Sorted(slices.Values(statements[1:])); !slices.Equal(got, c.want) {
					t.Errorf("got statements for %q, want %q", got, c.want)
				}
			})
		})
	}
}
