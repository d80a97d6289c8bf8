// Package privacy groups the encryption of personal fields.
//
// Package eventstore imports personal, so these packages import no public package and no worker.
//
//   - personal: the privacy tags and the encrypted envelope.
//   - keyring: SQL for keys.
package privacy
