package history

import (
	"context"
	"fmt"
	"hash/crc32"
	"maps"
	"slices"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/eventlog"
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
	want := map[int64]sample{}
	for _, s := range r.manifest.checkedSamples() {
		if slices.Contains(earlier, s) {
			want[s.Position] = s
		}
	}
	changed := map[storedForm]bool{}
	for len(want) > 0 { // large payloads need several reads
		events, err := log.At(ctx, slices.Sorted(maps.Keys(want)))
		if err != nil {
			return fmt.Errorf("the files are written, but were not compared with this program: %w: run the export again", err)
		}
		if len(events) == 0 { // the others have just been deleted
			break
		}
		for i := range events {
			s := want[events[i].Position.Ordinal()]
			delete(want, s.Position)
			lines, _, err := r.lines.Append(nil, &events[i])
			if err != nil {
				return err
			}
			if crc32.ChecksumIEEE(lines) != s.CRC32 && !changed[s.storedForm] {
				changed[s.storedForm] = true
				r.Logger.Warn("history files: this program renders an event differently than the files have it",
					"type", s.Type, "schema_version", s.SchemaVersion, "position", s.Position,
					"remedy", "raise the version to write all files again; upcasters and marshal methods must depend on the event alone")
			}
		}
	}
	return nil
}
