// Package laws tests the seven laws of docs/concepts/consistency.md on generated programs.
//
// Each law has a generator of programs and of their input, and an oracle that shares no code with the library. The
// programs use only the public API. The seed is fixed; -rapid.seed N chooses another, and -rapid.checks N sets the
// number of programs. FULL=1 runs many programs from a random seed, which a failure prints.
package laws
