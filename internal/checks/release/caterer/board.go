package main

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/projection"
)

// boardTable is the target of the mirror. Like a search index, it finds its rows by the ID alone.
const boardTable = `CREATE TABLE IF NOT EXISTS public.board (id text PRIMARY KEY, party text, status text, revision bigint)`

const (
	storeRow = `
INSERT INTO public.board AS b VALUES ($1, $2, $3, $4)
    ON CONFLICT (id) DO UPDATE SET status = $3, revision = $4 WHERE b.revision < $4`
	deleteRow = `DELETE FROM public.board WHERE id = $1 AND revision < $2`
)

func (c *caterer) registerBoard() {
	bookings := projection.View[string, booking]{
		Name: "bookings", Version: 1, Folds: projection.StateOf(bookingType),
		Gone: func(b booking) bool { return b.Status == "called off" },
	}
	c.board = projection.NewMirror("board", bookings, c.updateBoard)
	c.app.Project(bookings)
	c.app.Mirror(c.board)
}

// updateBoard fails while the target "board" has another mood than "ok".
func (c *caterer) updateBoard(ctx context.Context, changes []projection.Change[string, booking]) error {
	mood, err := c.provider.Mood(ctx, "board")
	if err != nil {
		return err
	}
	if mood != "ok" {
		return errors.New("the board is " + mood)
	}
	var batch pgx.Batch
	for _, change := range changes {
		if change.Deleted {
			batch.Queue(deleteRow, change.ID, change.Revision)
		} else {
			batch.Queue(storeRow, change.ID, change.Key, change.State.Status, change.Revision)
		}
	}
	return c.pool.SendBatch(ctx, &batch).Close()
}
