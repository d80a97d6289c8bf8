package keydetail

import "github.com/daybook-go/daybook/internal/conduct"

// Passive declares m as [conduct.Passive].
func Passive[H any](m func(H) H) func(H) H { return conduct.Declare(conduct.Passive, m) }

// Inert declares m as [conduct.Inert].
func Inert[H any](m func(H) H) func(H) H { return conduct.Declare(conduct.Inert, m) }
