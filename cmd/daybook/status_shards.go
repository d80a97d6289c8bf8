package main

import (
	"cmp"
	"context"
	"errors"
	"io"
	"sync"
	"time"

	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/store/placement"
)

// shardTimeout keeps a shard that stops answering from withholding the status of the others.
const shardTimeout = time.Minute

// shardsReport is the output of status for all shards.
type shardsReport struct {
	Status   overview.Severity  `json:"status"`
	Summary  string             `json:"summary"`
	Problems []overview.Problem `json:"problems"`
	Shards   []statusReport     `json:"shards"` // those that could be read

	SpeedupsOff []overview.SpeedupOff `json:"speedups_off"`
}

func (f *statusFlags) showShards(ctx context.Context, s *settings) error {
	ctx, cancel := context.WithTimeout(ctx, shardTimeout+f.over)
	defer cancel()
	names := s.shardNames()
	reports, readings, errs := make([]statusReport, len(names)), make([]overview.Reading, len(names)), make([]error, len(names))
	var wg sync.WaitGroup
	for i, name := range names {
		one := *s
		one.shard = name
		wg.Go(func() { reports[i], errs[i] = f.read(ctx, &one) })
	}
	wg.Wait()
	report := shardsReport{Shards: []statusReport{}}
	for i, name := range names {
		if errs[i] != nil {
			readings[i], errs[i] = overview.Unreachable(name, errs[i]), placement.Blame(name, errs[i])
		} else {
			reports[i].Shard = name
			readings[i], report.Shards = reports[i].Reading, append(report.Shards, reports[i])
		}
	}
	all := overview.Merge(readings...)
	report.Status, report.Summary = all.Headline()
	report.Problems = all.ProblemsForScripts()
	for i, shard := range report.Shards {
		report.Shards[i].Problems = shard.ProblemsForScripts()
	}
	report.SpeedupsOff = all.SpeedupsOff
	err := printResult(s, report, nil, func(out io.Writer, r shardsReport, _ time.Time) (err error) {
		printProblems(out, all)
		printSpeedups(out, all.SpeedupsOff)
		for _, shard := range r.Shards {
			err = cmp.Or(err, f.printState(out, shard))
		}
		return err
	})
	return cmp.Or(err, f.failure(all), errors.Join(errs...))
}
