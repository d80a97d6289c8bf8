//go:build release

package deployments

import "github.com/daybook-go/daybook/projection"

// compatible returns v, because the latest release needs no declaration.
func compatible[S any](v projection.View[string, S]) projection.Definition { return v }

// of stands in for projection.Of, which the latest release lacks.
func of[S, E any](fold func(S, E) S) projection.Fold[string, S] {
	return projection.On(projection.ByStream, func(s S, e projection.Event[E]) S { return fold(s, e.Payload) })
}
