package registry

import (
	"strings"

	"github.com/google/uuid"
)

// Epochs are the current and earlier histories of the publishing store. They are stored in the consumer's source
// record, in the form "topic ledger, epoch <uuid>, before <uuid> <uuid>". Released binaries parse that form, so it must
// not change.
type Epochs struct {
	Current uuid.UUID // zero until the first message
	Earlier []uuid.UUID
}

// Record returns the source record for a source name such as "topic ledger".
func (e Epochs) Record(sourceName string) string {
	if e.Current == uuid.Nil {
		return sourceName
	}
	record, separator := sourceName+EpochMark+e.Current.String(), recordEarlier
	for _, id := range e.Earlier {
		record, separator = record+separator+id.String(), " "
	}
	return record
}

const recordEarlier = ", before "

// ParseEpochs returns the epochs of a source record. It reports false if the record is malformed or has another source
// name.
func ParseEpochs(sourceName, record string) (Epochs, bool) {
	var e Epochs
	rest, ok := strings.CutPrefix(record, sourceName)
	if !ok || rest == "" {
		return e, ok
	}
	rest, ok = strings.CutPrefix(rest, EpochMark)
	if !ok {
		return e, false
	}
	current, before, _ := strings.Cut(rest, recordEarlier)
	for i, text := range append([]string{current}, strings.Fields(before)...) {
		id, err := uuid.Parse(text)
		if err != nil {
			return e, false
		}
		if i == 0 {
			e.Current = id
		} else {
			e.Earlier = append(e.Earlier, id)
		}
	}
	return e, true
}
