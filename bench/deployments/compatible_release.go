//go:build release

package deployments

import "github.com/daybook-go/daybook/projection"

// compatible returns v, because the latest release needs no declaration.
func compatible[S any](v projection.View[string, S]) projection.Definition { return v }
