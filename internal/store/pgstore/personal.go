package pgstore

import (
	"context"
	"fmt"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/session"
)

// sealEvents encrypts the personal values of prepared writes in place.
func (s *Store) sealEvents(ctx context.Context, q pgsql.DB, writes []eventstore.Write) error {
	var payloads []personal.Payload
	for _, w := range writes {
		for i := range w.Events {
			if e := &w.Events[i]; personal.IsEnvelope(e.Data) {
				payloads = append(payloads, personal.Payload{Data: &e.Data, Owner: e.ID, Tenant: e.Metadata.Tenant})
			}
		}
	}
	return s.seal(ctx, q, payloads...)
}

func (s *Store) requestOf(ctx context.Context, claim eventstore.Claim) (personal.Request, error) {
	secret, err := s.secretOf(ctx, claim)
	return hashedRequest(secret, claim), err
}

func hashedRequest(secret []byte, claim eventstore.Claim) personal.Request {
	return personal.ParseRequest(claim.Request, claim.Payload, func(request []byte) []byte {
		return keydetail.Hash(secret, claim.Scope, claim.Key, request)
	})
}

// matchesAdopted reports whether stored is the hash that the request had before its store became a tenant.
func (s *Store) matchesAdopted(ctx context.Context, claim eventstore.Claim, stored []byte) (same bool, _ error) {
	secret, err := s.secretOf(ctx, claim)
	for _, claim.Scope = range tenancy.FormerScopes(tenancy.From(ctx), claim.Scope) {
		if err == nil && !same {
			same, err = hashedRequest(secret, claim).Matches(stored)
		}
	}
	return same, err
}

func (s *Store) seal(ctx context.Context, q pgsql.DB, payloads ...personal.Payload) error {
	if err := s.keyring.Seal(ctx, q, s.cfg.Schema, payloads...); err != nil {
		return fmt.Errorf("postgres: append: %w", session.MarkOutage(err))
	}
	return nil
}

// erasures counts the forgotten data subjects whose keys this process has dropped. Repositories use the counts to invalidate
// caches and snapshots. It needs the store's keys to be open; see package privacy.
func (s *Store) erasures(ctx context.Context) (personal.Erasures, error) {
	keys, err := s.keyring.Find(ctx, s.pool, s.cfg.Schema)
	if err != nil {
		return personal.Erasures{}, err
	}
	return keys.Erasures(ctx)
}
