package memory

import "context"

// Erasures returns 0: this store neither encrypts personal fields nor forgets their subjects.
func (s *Store) Erasures(context.Context) (uint64, error) { return 0, nil }
