package operations

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/projection"
)

// creditChecks records each account as it was when a ticket was sold. It handles no event of an account, so only its
// loads connect it with the deletion of one.
func creditChecks(s *shop) projection.Projection {
	return projection.Projection{
		Name: "credit_checks", Version: 1, Events: seatEvents, Tables: []string{"credit_checks"},
		Setup: func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "CREATE TABLE credit_checks (tenant text, ticket text, account text, person text, email text, note text, cents int)")
			return err
		},
		Handlers: []projection.Handler{projection.Handle(func(ctx context.Context, _ pgx.Tx, e projection.Event[SeatTaken]) error {
			for _, id := range accountIDs {
				loaded, err := s.accounts.Load(ctx, id, aggregate.AtPosition(e.Position))
				if errors.Is(err, eventstore.ErrStreamDeleted) {
					continue
				}
				if err != nil {
					return err
				}
				a := loaded.State
				projection.Queue(ctx, "INSERT INTO credit_checks VALUES ($1, $2, $3, $4, $5, $6, $7)", e.Metadata.Tenant, e.Stream.ID, id, a.Owner, a.Email, a.Note, a.Cents)
			}
			return nil
		})},
		OnForget: func(ctx context.Context, tx pgx.Tx, subject string) error {
			_, err := tx.Exec(ctx, "UPDATE credit_checks SET email = '[erased]' WHERE person = $1 AND coalesce(tenant, '') = $2", subject, eventstore.MetadataFrom(ctx).Tenant)
			return err
		},
	}
}

// pastStates has a handler that loads other streams as of its event. The accounts bob and doomed change after ticket 2
// and before the operation, so a replay meets later events, snapshots and cached states. Ticket 4 is sold afterwards.
var pastStates = feature{
	name:     "past states",
	register: func(s *shop) { s.Project(creditChecks(s)) },
	read: func(t *tenant) {
		for _, ticket := range []string{"2", "4"} {
			for _, id := range accountIDs {
				t.noteQuery(id+" at ticket "+ticket, `
SELECT format('{Owner:%s Email:%s Note:%s Cents:%s}', person, email, note, cents)
  FROM readmodels.credit_checks WHERE coalesce(tenant, '') = $1 AND ticket = $2 AND account = $3`, t.storedName(), ticket, id)
			}
		}
	},
}
