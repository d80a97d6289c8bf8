package service

import (
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"os"
)

// The numbers of hexadecimal digits in the random part of an owner's name. Release b12a9cb and its predecessors write
// nothing else to a lease that identifies them, so the triggers on leases recognize them by this length. A later
// difference between releases needs a column instead of a third length.
const (
	// OlderOwnerDigits is the length whose owners the triggers keep away from work that they would get wrong.
	OlderOwnerDigits = 12
	// OwnerDigits is the length of all later releases.
	OwnerDigits = 14
)

// OwnerName returns a new name of the form "host/pid/random". The random part makes it unique even if containers share
// a host name and process ID.
func OwnerName() string {
	host, err := os.Hostname()
	if err != nil {
		host = "unknown-host"
	}
	var random [OwnerDigits / 2]byte
	_, _ = rand.Read(random[:]) // never fails
	return fmt.Sprintf("%s/%d/%s", host, os.Getpid(), hex.EncodeToString(random[:]))
}
