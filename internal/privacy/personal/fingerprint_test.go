package personal

import (
	"bytes"
	"crypto/sha256"
	"slices"
	"testing"

	"github.com/daybook-go/daybook/internal/base/forms"
)

// An erasure destroys only what is stored for its subject, so nothing else may depend on that subject's values.
func TestJoinedValuesStayErasable(t *testing.T) {
	marked := func(subject, value string) []byte {
		return mark([]byte(value), []Value{{End: len(value), Subject: subject}})
	}
	fingerprint := func(bob string) (hash []byte, digests map[string][]byte) {
		t.Helper()
		joined, err := JoinValues([][]byte{marked("ada", "first"), []byte("plain"), marked("bob", bob), marked("ada", "last")})
		if err != nil {
			t.Fatal(err)
		}
		request := ParseRequest(slices.Concat([]byte("append\x00events\x00"), joined), forms.Encodings{}, func(request []byte) []byte {
			sum := sha256.Sum256(request)
			return sum[:]
		})
		hash, envelope, err := request.Fingerprint()
		if err != nil {
			t.Fatal(err)
		}
		digests = map[string][]byte{}
		if err := eachSecret(envelope, func(subject string, digest []byte) { digests[subject] = digest }); err != nil {
			t.Fatal(err)
		}
		return hash, digests
	}
	hash, digests := fingerprint("short")
	otherHash, otherDigests := fingerprint("a longer value")
	if !bytes.Equal(hash, otherHash) || !bytes.Equal(digests["ada"], otherDigests["ada"]) {
		t.Error("a value of bob changed the hash, or the digest of ada")
	}
	if len(digests) != 2 || bytes.Equal(digests["bob"], otherDigests["bob"]) {
		t.Errorf("got the digests %x and %x, want one for each subject, and different ones for bob", digests, otherDigests)
	}
}
