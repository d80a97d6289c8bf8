// Package base groups the leaves, which any package may use.
//
// These packages import nothing else of this module, and never reach pgx.
//
//   - backoff: delays.
//   - safetext: text that is safe to store and print.
//   - input: the text and the times of files.
//   - roundtrip: the JSON fields of a struct, walks over values, and checks that encoding loses nothing.
//   - sentinel: errors that commandhttp matches without importing pgx.
//   - outage: recognizing a database outage.
//   - inner: the part of a public type that only Daybook's packages reach.
//   - forms: the encodings by which a store recognizes a repeated command.
//   - finding: the type of a finding.
//   - ctxvalue: the context values that several layers share. It has a rule of its own.
//   - control: the names of the events that Daybook itself appends.
package base
