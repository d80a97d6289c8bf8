package main

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"

	"github.com/daybook-go/daybook/bench/child"
	"github.com/daybook-go/daybook/internal/checks/release"
)

// latestSagaFigures compares the rates of the sagas of the group peers with those of the latest release.
func latestSagaFigures(ctx context.Context, e *env) (figures []figure, _ error) {
	temp, err := os.MkdirTemp("", "daybook-sagas-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(temp)
	own, released, err := buildTwice(ctx, "./peersagas", temp)
	if err != nil {
		return nil, err
	}
	for _, saga := range []struct {
		kind, name string
		target     float64
	}{
		{"local", "local steps", 0.95}, {"transfers", "steps with two aggregates", 1.5}, {"function", "function steps", 0.95},
		{"basket", "a basket", 0.95}, {"children", "3 children", 0.95},
	} {
		name := "saga rate, " + saga.name
		rates, err := compareSagaBuilds(ctx, e, name, [2]*sagaBuild{
			{argv: []string{own, saga.kind}, schema: "own_" + saga.kind},
			{argv: []string{released, saga.kind}, schema: "released_" + saga.kind},
		})
		if err != nil {
			return figures, err
		}
		figures = append(figures, newFigure("latest", name, "", "release "+release.Version, saga.target, true, rates))
	}
	return figures, nil
}

// sagaBuild is one build of a program that calls sagaturns.Serve.
type sagaBuild struct {
	argv    []string
	schema  string
	process *child.Process[int, float64]
	orders  int
}

// compareSagaBuilds returns the rate of the first build divided by that of the second, for each round.
func compareSagaBuilds(ctx context.Context, e *env, title string, builds [2]*sagaBuild) (_ []float64, err error) {
	database, err := url.Parse(e.server.URL())
	if err != nil {
		return nil, err
	}
	database.Path = e.pool.Config().ConnConfig.Database
	for _, b := range builds {
		if b.process, err = child.Start[int, float64](ctx, b.argv, "DATABASE_URL="+database.String(), "SCHEMA="+b.schema); err != nil {
			return nil, err
		}
		defer func() { err = errors.Join(err, b.process.Stop()) }()
		if _, err := b.turn(); err != nil { // warms connections and plans
			return nil, err
		}
	}
	rates, err := compare(title, side{"100 × Daybook ÷ before", func() (float64, error) { return takeSagaTurns(builds) }})
	if err != nil {
		return nil, err
	}
	for n := range rates[0] {
		rates[0][n] /= 100
	}
	return rates[0], errors.Join(builds[0].verify(ctx, e), builds[1].verify(ctx, e))
}

// turn returns the seconds of a fixed number of sagas.
func (b *sagaBuild) turn() (float64, error) {
	const orders = 400
	b.orders += orders
	return b.process.Ask(orders)
}

// takeSagaTurns returns the rate of the first build as a percentage of that of the second. Short turns cancel changes in
// the machine's speed.
func takeSagaTurns(builds [2]*sagaBuild) (float64, error) {
	const turns = 8
	var seconds [2]float64
	for turn := range turns {
		for _, n := range []int{turn % 2, 1 - turn%2} {
			took, err := builds[n].turn()
			if err != nil {
				return 0, err
			}
			seconds[n] += took
		}
	}
	return 100 * seconds[1] / seconds[0], nil
}

// verify checks that all sagas have completed.
func (b *sagaBuild) verify(ctx context.Context, e *env) error {
	var completed int
	if err := e.pool.QueryRow(ctx, "SELECT count(*) FROM "+b.schema+".sagas WHERE state = 'completed'").Scan(&completed); err != nil {
		return err
	}
	if completed != b.orders {
		return fmt.Errorf("%d sagas have completed in schema %s, want %d", completed, b.schema, b.orders)
	}
	return nil
}
