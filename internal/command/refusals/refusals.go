// Package refusals collects the errors that the aggregates and commands of one bus declare with aggregate.Refuses. A
// handler can use any aggregate, so its errors are matched against all of them.
package refusals

import (
	"errors"
	"slices"
	"sync"
)

// Declaration gives a domain error its stored code.
type Declaration struct {
	// Category is that of the aggregate whose type or command has the declaration.
	Category string
	Code     string
	Err      error
}

// Set holds declarations in the order of their registration. It is safe for concurrent use.
type Set struct {
	mu  sync.RWMutex
	all []Declaration
}

// Add adds d, unless the set has it.
func (s *Set) Add(d Declaration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	known := slices.ContainsFunc(s.all, func(other Declaration) bool {
		return other.Category == d.Category && other.Code == d.Code && errors.Is(d.Err, other.Err)
	})
	if !known {
		s.all = append(s.all, d)
	}
}

// All returns the declarations. The caller must not modify them.
func (s *Set) All() []Declaration {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.all
}

// Match returns the first declaration that err matches.
func (s *Set) Match(err error) (Declaration, bool) {
	for _, d := range s.All() {
		if errors.Is(err, d.Err) {
			return d, true
		}
	}
	return Declaration{}, false
}

// Remedy is logged beside an error of a handler that may be an undeclared refusal.
const Remedy = "if this error is a business refusal, declare it with aggregate.Refuses, or return it with bus.Refuse " +
	"if the handler has had no effect; after the handler's own append, use bus.Permanent"

// SagaRemedy is [Remedy] for the command of a saga, which must also learn whether the handler has had an effect.
const SagaRemedy = "if this error is a business refusal, return it with bus.Refuse if the handler has had no effect, " +
	"and otherwise with bus.Permanent"
