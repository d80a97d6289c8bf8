package versions

import "strings"

// A release before 1.0 has recorded a read whose result depended on when the handler ran, as a placeholder in the list of
// its sources, such as `(present aggregate "customer")`. It matches no projection and no [StreamSource].
const presentPrefix = "(present "

// IsPresent reports whether a source is such a placeholder.
func IsPresent(source string) bool { return strings.HasPrefix(source, presentPrefix) }

// EarlierReads is what a release before 1.0 has seen the handlers of a version read.
type EarlierReads struct {
	// Present describes the things other than projections whose current state may be in the rows.
	Present []string
	// Streams is set if the handlers may have read the current state of streams, for their effects.
	Streams     bool
	Projections []string
}

// EarlierReads interprets the Sources of v. Those releases left no placeholder for handlers that wrote no table, so any
// source of a version without Tables counts.
func (v Installed) EarlierReads() (reads EarlierReads) {
	for _, source := range v.Sources {
		thing := strings.TrimSuffix(strings.TrimPrefix(source, presentPrefix), ")")
		switch name, isProjection := strings.CutPrefix(thing, "projection "); {
		case IsPresent(source) && isProjection:
			reads.Projections = append(reads.Projections, strings.Trim(name, `"`))
		case IsPresent(source):
			reads.Present = append(reads.Present, thing)
		case len(v.Tables) > 0:
		case strings.HasSuffix(source, " streams)"):
			reads.Streams = true
		case !strings.HasPrefix(source, "("):
			reads.Projections = append(reads.Projections, source)
		}
	}
	return reads
}
