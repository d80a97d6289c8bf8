// Package roundtrip finds the data that a value loses when it is encoded and decoded.
//
// [Verifier] is strict. It serves snapshots and caches, which can be skipped when a copy is not exact. [Lost] is
// lenient. It serves values that must be stored, and accepts losses that a type's own methods and tags ask for.
//
// Errors name the field and a remedy. They never contain a value or a map key.
package roundtrip
