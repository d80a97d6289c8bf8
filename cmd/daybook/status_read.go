package main

import (
	"cmp"
	"context"
	"encoding/json"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/store/placement"
)

// identifyTimeout limits the checks of a store that is held up by a lock or a standby.
const identifyTimeout = time.Second

// read takes the reading before it opens the store, because only the reading never waits for a lock.
func (f *statusFlags) read(ctx context.Context, s *settings) (report statusReport, err error) {
	s.reportsWaits = true
	err = s.withPool(ctx, func(pool *pgxpool.Pool) error {
		var monitor overview.Monitor
		read := func() (overview.Reading, error) { return monitor.Read(ctx, pool, s.schema) }
		reading, readErr := measure(ctx, read, f.over, f.auto)
		var err error
		identify := func(ctx context.Context) { err = report.identify(ctx, s, pool) }
		if reading.HeldUp() {
			bounded, cancel := context.WithTimeout(ctx, identifyTimeout)
			defer cancel()
			identify(bounded)
			if bounded.Err() != nil {
				err = nil
			}
		} else if monitor.Guard(ctx, pool, s.schema, identify) {
			reading, readErr = read()
			err = nil
		}
		if err := cmp.Or(err, readErr); err != nil {
			return err
		}
		report.Reading = reading
		report.Status, report.Summary = reading.Headline()
		return nil
	})
	return report, err
}

// identify checks that the database has a usable store, and notes which. What it has noted stays valid if it fails.
func (r *statusReport) identify(ctx context.Context, s *settings, pool *pgxpool.Pool) (err error) {
	if err := placement.Expect(ctx, pool, s.schema, s.shard); err != nil {
		return s.addRemedy(err)
	}
	r.SchemaVersion, err = pgstore.SchemaVersion(ctx, pool, s.schema)
	if err != nil {
		return err
	}
	r.epoch, err = pgstore.ReadEpoch(ctx, pool, s.schema)
	if err != nil {
		return err
	}
	r.Epoch = r.epoch.Epoch
	store, err := s.openStore(ctx, pool, nil)
	if err != nil {
		return err
	}
	defer store.Close()
	holder, held, err := store.Blocker(ctx)
	if held {
		r.holder = &holder
	}
	return err
}

// partKeys lists the JSON keys whose zero values would look healthy if their part is unknown.
var partKeys = map[overview.Part][]string{
	overview.PartLog:       {"log"},
	overview.PartConsumers: {"consumers", "outbox", "dead_letters"},
	overview.PartSagas:     {"sagas", "overdue_timers"},
	overview.PartSchedules: {"schedules"},
	overview.PartErasures:  {"pending_erasures"},
	overview.PartProcesses: {"processes", "results", "speedups_off"},
}

// MarshalJSON writes null for the values of the parts that could not be read.
func (r statusReport) MarshalJSON() ([]byte, error) {
	type plain statusReport
	data, err := json.Marshal(plain(r))
	if err != nil || len(r.Unknown) == 0 {
		return data, err
	}
	var values map[string]json.RawMessage
	if err := json.Unmarshal(data, &values); err != nil {
		return nil, err
	}
	for _, part := range r.Unknown {
		for _, key := range partKeys[part] {
			values[key] = nil
		}
	}
	return json.Marshal(values)
}
