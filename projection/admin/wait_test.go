package admin

import (
	"errors"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/daybook-go/daybook/internal/projection/versions"
)

func TestPollFailsWithoutWorkerOrDatabase(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		forAMinute := func(hasWorker bool, err error) error {
			began := time.Now()
			return poll(t.Context(), versions.Build{}, func() (bool, bool, error) {
				if time.Since(began) > time.Minute {
					return true, true, nil
				}
				return false, hasWorker, err
			})
		}
		if err := forAMinute(true, nil); err != nil {
			t.Errorf("with a worker: got %v, want nil", err)
		}
		if err := forAMinute(false, nil); err == nil || !strings.Contains(err.Error(), "start a process") {
			t.Errorf("without a worker: got %v, want an error with the remedy", err)
		}
		if err := forAMinute(false, io.EOF); !errors.Is(err, io.EOF) {
			t.Errorf("without a database: got %v, want EOF", err)
		}
	})
}

func TestOnlyRunningBuildHasETA(t *testing.T) {
	b := versions.Build{Role: versions.Building, State: "running", Live: true, Checkpoint: 400, Target: 900, Rate: 200}
	if s := statusOf(b, 1000); s.State != "rebuilding" || s.Rate != 200 || s.ETA != 3*time.Second {
		t.Errorf("running: got %+v, want rebuilding with an ETA of 3s", s)
	}
	b.Live = false
	if s := statusOf(b, 1000); s.State != "no worker" || s.Rate != 0 || s.ETA != 0 {
		t.Errorf("without a worker: got %+v, want no rate or ETA", s)
	}
}
