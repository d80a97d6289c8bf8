//go:build !release

package deployments

import "github.com/daybook-go/daybook/projection"

// compatible declares that the columns of v mean the same as in its previous version.
func compatible[S any](v projection.View[string, S]) projection.Definition {
	v.CompatibleWith = v.Version - 1
	return v
}

// of is [projection.Of].
func of[S, E any](fold func(S, E) S) projection.Fold[string, S] { return projection.Of(fold) }
