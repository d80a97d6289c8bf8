package postgres

import "context"

// Erasures returns the number of forgotten data subjects whose keys this process has dropped. Repositories use it to
// invalidate caches and snapshots. It needs the store's keys to be open; see package privacy.
func (s *Store) Erasures(ctx context.Context) (uint64, error) {
	keys, err := s.keyring.Find(ctx, s.pool, s.cfg.Schema)
	if err != nil {
		return 0, err
	}
	return keys.Erasures(ctx)
}
