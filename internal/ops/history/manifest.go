package history

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/base/input"
	"github.com/daybook-go/daybook/internal/projection/eventtable"
	"github.com/daybook-go/daybook/internal/store/eventlog"
)

const format = 1

// manifest is the content of manifest.json; see docs/reference/history-files.md.
type manifest struct {
	Format   int               `json:"daybook_history"`
	Epoch    string            `json:"epoch"` // empty for a new directory
	Server   string            `json:"server"`
	Version  int               `json:"version"`
	Complete bool              `json:"complete"`
	Forms    map[string]string `json:"forms"`
	// Files is indexed by the position before the file's span.
	Files map[int64]file `json:"files"`
}

// file describes a data file. The zero value stands for one that must be written again.
type file struct {
	Last    int64      `json:"last,omitempty"`
	Mark    string     `json:"mark,omitempty"`
	Deleted string     `json:"deleted,omitempty"`
	Events  int        `json:"events,omitempty"`
	Longest int        `json:"longest,omitempty"` // the bytes of one event's lines
	Bytes   int64      `json:"bytes,omitempty"`
	CRC32   uint32     `json:"crc32,omitempty"`
	Omitted []omission `json:"omitted,omitempty"`
	Samples []sample   `json:"samples,omitempty"`
}

func (f file) isWritten() bool { return f.Bytes > 0 }

func (f file) span() eventlog.Span {
	return eventlog.Span{Last: f.Last, Mark: f.Mark, Deleted: f.Deleted}
}

// matches reports whether path can be read, and has the bytes that f describes.
func (f file) matches(path string) bool {
	if !f.isWritten() {
		return false
	}
	stored, err := os.Open(path)
	if err != nil {
		return false
	}
	defer stored.Close()
	var sum checksum
	_, err = io.Copy(&sum, stored)
	return err == nil && sum == checksum{f.CRC32, f.Bytes}
}

// omission counts the events of one stored type that lack their payload for one reason.
type omission struct {
	Type   string `json:"type"`
	Reason string `json:"reason"`
	First  int64  `json:"first"`
	Events int    `json:"events"`
}

func addOmission(all []omission, o omission) []omission {
	for i := range all {
		if all[i].Type == o.Type && all[i].Reason == o.Reason {
			all[i].Events += o.Events
			return all
		}
	}
	return append(all, o)
}

func parseManifest(data []byte) (*manifest, error) {
	m := new(manifest)
	text, err := input.Decode(data)
	if err == nil {
		err = json.Unmarshal(text, m)
	}
	if m.Format > format {
		return nil, fmt.Errorf("%s has format %d, and this release writes format %d: upgrade Daybook, or choose another directory", manifestName, m.Format, format)
	}
	if err == nil {
		err = m.validate()
	}
	if err != nil {
		return nil, fmt.Errorf("%s is damaged, or belongs to another program (%w): restore it from a copy, or export to an empty directory", manifestName, err)
	}
	return m, nil
}

func (m *manifest) validate() error {
	switch {
	case m.Format != format:
		return errors.New(`"daybook_history" is missing`)
	case uuid.Validate(m.Epoch) != nil:
		return errors.New(`"epoch" is not a UUID`)
	case m.Version < 1:
		return errors.New(`"version" is not positive`)
	case m.Forms == nil || m.Files == nil:
		return errors.New(`"forms" or "files" is missing`)
	}
	for after, f := range m.Files {
		inSpan := after < f.Last && f.Last-after <= span && f.Mark != ""
		isEmpty := f.Last == 0 && f.Events == 0
		if after < 0 || after%span != 0 || !inSpan && !isEmpty {
			return fmt.Errorf("file %d has impossible positions", after)
		}
	}
	return nil
}

// adopt gives m the epoch, version and event types of the program, and outdates the files that it would write differently.
func (m *manifest) adopt(epoch string, version int, forms map[string]string) error {
	switch {
	case m.Epoch != "" && m.Epoch != epoch:
		return fmt.Errorf("the directory belongs to another store, or to this one before `daybook epoch new` (its epoch is %s, and the store's is %s): "+
			"export to an empty directory", m.Epoch, epoch)
	case version < m.Version:
		return fmt.Errorf("version %d is below the directory's version %d: run the newer program, or pass version %d to write all files again", version, m.Version, m.Version+1)
	case version == m.Version:
		if err := m.checkForms(forms); err != nil {
			return err
		}
	}
	nowKnown := func(o omission) bool { return m.Forms[o.Type] != forms[o.Type] }
	for after, f := range m.Files {
		if version > m.Version || slices.ContainsFunc(f.Omitted, nowKnown) {
			m.outdate(after)
		}
	}
	m.Epoch = epoch
	m.Version = version
	m.Forms = forms
	return nil
}

func (m *manifest) checkForms(forms map[string]string) error {
	var missing, changed []string
	for _, name := range slices.Sorted(maps.Keys(m.Forms)) {
		if form, known := forms[name]; !known {
			missing = append(missing, name)
		} else if form != m.Forms[name] {
			changed = append(changed, name)
		}
	}
	switch {
	case missing != nil:
		return fmt.Errorf("the files cover the events %q, which this program lacks: register their aggregates or pass their catalogs, "+
			"or pass version %d to write all files again without their payloads", missing, m.Version+1)
	case changed != nil:
		return fmt.Errorf("the fields, privacy tags or upcasters of the events %q have changed under version %d: pass version %d to write all files again",
			changed, m.Version, m.Version+1)
	}
	return nil
}

func (m *manifest) outdate(after int64) {
	m.Files[after] = file{}
	m.Complete = false
}

// macroSQL takes the largest size of a line, and the columns.
const macroSQL = `-- Daybook writes this file for DuckDB. Load it with .read, and query: FROM history('DIRECTORY/*.jsonl.gz')
CREATE OR REPLACE TEMPORARY MACRO history(files) AS TABLE
FROM read_json(files, format = 'newline_delimited', hive_partitioning = false, maximum_object_size = %d, columns = %s);
`

// defaultObjectSize is DuckDB's default for maximum_object_size.
const defaultObjectSize = 16 << 20

// save writes the manifest and the column types, unless they are unchanged.
func (m *manifest) save(dir string) error {
	data, _ := json.MarshalIndent(m, "", "  ") // a manifest always encodes
	if err := ensure(filepath.Join(dir, manifestName), append(data, '\n')); err != nil {
		return err
	}
	longest := defaultObjectSize
	for _, f := range m.Files {
		longest = max(longest, f.Longest)
	}
	return ensure(filepath.Join(dir, macroName), fmt.Appendf(nil, macroSQL, longest, eventtable.LineColumns))
}
