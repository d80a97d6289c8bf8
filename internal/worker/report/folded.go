package report

import "slices"

// Folded is the progress of the worker of a build that folds many events in memory before it commits them.
type Folded struct {
	// Through is the last position that it has folded in this way, during its current lease term.
	Through int64 `json:"through"`
	// Rate is in log positions per second.
	Rate float64 `json:"rate"`
}

// FoldedBy returns the progress of those segments of a build whose owners report one.
func FoldedBy(processes []Process, name string, version int) (segments []Folded) {
	for _, p := range processes {
		for _, w := range p.Workers {
			if w.Name == name && w.Version == version && w.Folded.Through > 0 && slices.Contains(p.Leases, w.key().Lease) {
				segments = append(segments, w.Folded)
			}
		}
	}
	return segments
}
