package main

import (
	"context"
	"fmt"
	"io"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/projection/admin"
)

// shownDiscards is how many discarded events `projection show` names for each version.
const shownDiscards = 5

// shownVersion is a version of a projection, with the events that it leaves out.
type shownVersion struct {
	admin.Status
	LeftOut struct {
		Count int            `json:"count"`
		First []leftOutEvent `json:"first"`
	} `json:"left_out,omitzero"`
}

type leftOutEvent struct {
	ID      uuid.UUID `json:"id"`
	Stream  string    `json:"stream,omitempty"`
	Version int64     `json:"version,omitempty"`
}

func (c *projectionCLI) addDiscards(ctx context.Context, all []admin.Status) ([]shownVersion, error) {
	shown := make([]shownVersion, len(all))
	for i, s := range all {
		shown[i].Status = s
		if s.Role == "shadow" { // it serves no reads
			continue
		}
		owner := parking.Owner{Schema: c.schema, Consumer: s.Name, Version: s.Version}
		first, total, err := owner.FirstDiscards(ctx, c.pool, shownDiscards)
		if err != nil {
			return nil, fmt.Errorf("read the discards of %q: %w", s.Name, err)
		}
		shown[i].LeftOut.Count = total
		for _, d := range first {
			shown[i].LeftOut.First = append(shown[i].LeftOut.First, leftOutEvent{d.ID, d.Stream, d.StreamVersion})
		}
	}
	return shown, nil
}

func printDiscards(out io.Writer, all []shownVersion) (err error) {
	for _, s := range all {
		if s.LeftOut.Count == 0 {
			continue
		}
		printf(out, "\nversion %d leaves out %s:\n", s.Version, pluralize(s.LeftOut.Count, "discarded event"))
		for _, e := range s.LeftOut.First {
			if e.Stream == "" {
				printf(out, "  message %s\n", e.ID)
			} else {
				printf(out, "  %s version %d\n", e.Stream, e.Version)
			}
		}
		if more := s.LeftOut.Count - len(s.LeftOut.First); more > 0 {
			printf(out, "  and %d more\n", more)
		}
		err = printf(out, "A new version applies them, and so does `%s` for the active one.\n", safetext.Command("daybook projection rebuild %s", s.Name))
	}
	return err
}
