package preflight

import (
	"errors"
	"fmt"
	"log/slog"
	"sync"

	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/internal/base/finding"
)

// findingLog logs each finding once in the life of an App.
type findingLog struct {
	logger *slog.Logger
	logged sync.Map // the IDs of the findings that were logged
}

func (l *findingLog) once(found []Finding) {
	for _, f := range found {
		if _, logged := l.logged.LoadOrStore(f.ID(), true); !logged {
			finding.Log(l.logger, f)
		}
	}
}

// LogRemains logs the findings of the removal of a tenant that has moved, and returns them with their acceptance.
func (c *Checker) LogRemains(status erasure.Status) []Finding {
	found := status.Findings()
	finding.Accept(found, c.release.Accept)
	c.log.once(found)
	return found
}

// FinishErasure adds the places on other shards to the status of a completed erasure. It then logs what remains, and
// returns an error for each proven remainder that is not accepted.
func (c *Checker) FinishErasure(status erasure.Status, result string, onShards ...Finding) (erasure.Status, error) {
	for _, f := range onShards {
		status.Unchecked = append(status.Unchecked, f.Cause+": "+f.Remedy)
	}
	return status, c.reportRemains(append(status.Findings(), onShards...), result)
}

// reportRemains logs the findings of a completed erasure, and returns those that are not accepted, a guess or a suspicion.
func (c *Checker) reportRemains(found []Finding, result string) (err error) {
	finding.Accept(found, c.release.Accept)
	c.log.once(found)
	for _, f := range found {
		if finding.Stops(f) {
			err = errors.Join(err, fmt.Errorf("daybook: %s, but %w", result, refusal(f)))
		}
	}
	return err
}
