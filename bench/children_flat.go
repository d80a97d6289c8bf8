package main

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"

	"github.com/daybook-go/daybook/bench/child"
)

// beforeChildren is the last commit whose sagas could have no children.
const beforeChildren = "0327e5a8"

// flatSagaSQL selects the number of completed sagas, and the bytes of the states, progress and commands of all. It leaves
// out what varies from run to run: the length of times, and whether a reply has arrived before the end of its saga.
const flatSagaSQL = `
SELECT count(*) FILTER (WHERE state = 'completed'),
       sum(octet_length(data) + octet_length(regexp_replace(convert_from(progress, 'UTF8'), '"\d{4}-[^"]*Z"|"carried":true,', '', 'g'))) +
       (SELECT sum(octet_length(data) + octet_length(step) + octet_length(target)) FROM %[1]s.saga_commands)
  FROM %[1]s.sagas`

// flatSagaFigures compares a saga without children with the same saga in the commit beforeChildren.
func flatSagaFigures(ctx context.Context, e *env) (_ []figure, err error) {
	temp, err := os.MkdirTemp("", "daybook-flat-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(temp)
	own, before, err := buildTwice(ctx, "./flatsaga", beforeChildren, temp)
	if err != nil {
		return nil, err
	}
	database, err := url.Parse(e.server.URL())
	if err != nil {
		return nil, err
	}
	database.Path = e.pool.Config().ConnConfig.Database
	builds := [2]*flatBuild{{schema: "own"}, {schema: "earlier"}}
	for n, binary := range []string{own, before} {
		b := builds[n]
		if b.process, err = child.Start[int, float64](ctx, []string{binary}, "DATABASE_URL="+database.String(), "SCHEMA="+b.schema); err != nil {
			return nil, err
		}
		defer func() { err = errors.Join(err, b.process.Stop()) }()
		if _, err := b.turn(); err != nil { // warms connections and plans
			return nil, err
		}
	}
	rates, err := compare("sagas/s", side{"100 × Daybook ÷ before", func() (float64, error) { return takeFlatTurns(builds) }})
	if err != nil {
		return nil, err
	}
	var bytes [2]float64
	for n, b := range builds {
		if bytes[n], err = b.verify(ctx, e); err != nil {
			return nil, err
		}
	}
	fmt.Printf("  stored bytes: Daybook %.0f, before %.0f\n", bytes[0], bytes[1])
	for n := range rates[0] {
		rates[0][n] /= 100
	}
	const against = "commit " + beforeChildren
	return []figure{
		newFigure("children", "rate of a saga without children", "×", against, 0.95, true, rates[0]),
		newFigure("children", "stored bytes of a saga without children", "×", against, 1, false, []float64{bytes[0] / bytes[1]}),
	}, nil
}

// flatBuild is one build of the program flatsaga.
type flatBuild struct {
	process *child.Process[int, float64]
	schema  string
	orders  int
}

// turn returns the seconds of a fixed number of sagas.
func (b *flatBuild) turn() (float64, error) {
	const orders = 400
	b.orders += orders
	return b.process.Ask(orders)
}

// takeFlatTurns returns the rate of the first build as a percentage of that of the second. Short turns cancel changes in
// the machine's speed.
func takeFlatTurns(builds [2]*flatBuild) (float64, error) {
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

// verify checks that all sagas have completed, and returns their stored bytes.
func (b *flatBuild) verify(ctx context.Context, e *env) (bytes float64, _ error) {
	var completed int
	if err := e.pool.QueryRow(ctx, fmt.Sprintf(flatSagaSQL, b.schema)).Scan(&completed, &bytes); err != nil {
		return 0, err
	}
	if completed != b.orders {
		return 0, fmt.Errorf("%d sagas have completed in schema %s, want %d", completed, b.schema, b.orders)
	}
	return bytes, nil
}
