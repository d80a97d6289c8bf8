package history

import (
	"context"
	"hash/crc32"
	"maps"
	"slices"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/pg/eventlog"
)

// maxChecked is the number of samples of one stored form that a run renders again.
const maxChecked = 3

// storedForm determines the code that renders an event.
type storedForm struct {
	Type          string `json:"type"`
	SchemaVersion int    `json:"schema_version"`
}

// sample is a file's first event of one stored form. Rendering it again shows a changed body of an upcaster or marshal
// method, which no digest of a type covers.
type sample struct {
	storedForm
	Position int64  `json:"position"`
	CRC32    uint32 `json:"crc32"` // of its lines
}

func addSample(all []sample, e *eventstore.RecordedEvent, lines []byte) []sample {
	form := storedForm{e.Type, e.SchemaVersion}
	if slices.ContainsFunc(all, func(s sample) bool { return s.storedForm == form }) {
		return all
	}
	return append(all, sample{form, e.Position.Ordinal(), crc32.ChecksumIEEE(lines)})
}

// checkedSamples returns the oldest samples of each stored form.
func (m *manifest) checkedSamples() (checked []sample) {
	taken := map[storedForm]int{}
	for _, after := range slices.Sorted(maps.Keys(m.Files)) {
		for _, s := range m.Files[after].Samples {
			if taken[s.storedForm] < maxChecked {
				taken[s.storedForm]++
				checked = append(checked, s)
			}
		}
	}
	return checked
}

// warnOfChanges reports the samples of earlier runs that are still in the files, and that this program renders
// differently. That is no error, because code whose output varies would then fail under every version.
func (r *run) warnOfChanges(ctx context.Context, log eventlog.Reader, earlier []sample) error {
	changed := map[storedForm]bool{}
	for _, s := range r.manifest.checkedSamples() {
		if changed[s.storedForm] || !slices.Contains(earlier, s) {
			continue
		}
		differs, err := r.differs(ctx, log, s)
		if err != nil {
			return err
		}
		if differs {
			changed[s.storedForm] = true
			r.Logger.Warn("history files: this program renders an event differently than the files have it",
				"type", s.Type, "schema_version", s.SchemaVersion, "position", s.Position,
				"remedy", "raise the version to write all files again; upcasters and marshal methods must depend on the event alone")
		}
	}
	return nil
}

// differs is false for an event that has just been deleted.
func (r *run) differs(ctx context.Context, log eventlog.Reader, s sample) (bool, error) {
	for page, err := range log.Stream(ctx, eventlog.Query{After: s.Position - 1, Through: s.Position, Limit: 1}) {
		if err != nil {
			return false, err
		}
		if len(page.Events) > 0 {
			lines, _, err := r.lines.Append(nil, &page.Events[0])
			return crc32.ChecksumIEEE(lines) != s.CRC32, err
		}
	}
	return false, nil
}
