package privacy_test

import (
	"bytes"
	"context"
	"errors"
	"testing"

	"github.com/google/uuid"
	"github.com/tink-crypto/tink-go/v2/aead/subtle"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

func TestPersonalFieldsFollowJSONTags(t *testing.T) {
	type tagged struct {
		Customer string `privacy:"subject" json:"id"`
		Email    string `privacy:"personal" json:"Plan"`
		Plan     string `json:"Email"`
		Fax      string `privacy:"personal" json:"fax,omitempty"`
		Password string `privacy:"personal" json:"-"`
		Home     struct {
			Street string `json:"street"`
		} `privacy:"personal" json:"home"`
	}
	f, c := newFixture(t), catalogOf[tagged](eventstore.EncodedAs(eventstore.MsgpackJSONTags))
	want := tagged{Customer: "ann", Email: "PII mail", Plan: "pro", Password: "PII password"}
	want.Home.Street = "PII street"
	e := f.add(c, want)
	want.Password = ""
	if f.wantDecoded(c, e, want); bytes.Contains(e.Data, []byte(personalPrefix)) {
		t.Errorf("stored in clear: %q", e.Data)
	}
	type beforeTheSwitch struct {
		Customer string `privacy:"subject"`
		Email    string `privacy:"personal"`
		Plan     string
		Fax      string `privacy:"personal"`
		Password string `privacy:"personal"`
		Home     struct {
			Street string `json:"street"`
		} `privacy:"personal"`
	}
	f.wantDecoded(c, f.add(catalogOf[beforeTheSwitch](), beforeTheSwitch(want)), want)
	f.forget("ann")
	want.Email, want.Home.Street = privacy.ErasedFor("ann"), privacy.ErasedFor("ann")
	f.wantDecoded(c, e, want)
}

// fixedKey gives all subjects one key, which is the same in every fuzzing process.
type fixedKey struct {
	personal.Source
	key personal.Key
}

func (k fixedKey) ReadKey([]byte, bool) (personal.Key, error) { return k.key, nil }

func (k fixedKey) WriteKeys(_ context.Context, subjects []string) (map[string]personal.Key, error) {
	keys := map[string]personal.Key{}
	for _, subject := range subjects {
		keys[subject] = k.key
	}
	return keys, nil
}

// Encrypted input must decrypt to the original or fail with a known error. Input that is only marked is encrypted
// first, so that arbitrary plaintext goes through decryption too.
func FuzzDecrypt(f *testing.F) {
	ring := personal.Keyring{ID: uuid.Max}
	f.Cleanup(must(personal.Register(ring, fixedKey{key: must(subtle.NewAESGCM(make([]byte, 32)))})))
	seal := func(data *[]byte) error {
		return must(ring.Keys()).Seal(context.Background(), []personal.Payload{{Data: data}})
	}
	codecs, originals := []eventstore.Codec{eventstore.Msgpack, eventstore.JSON, eventstore.MsgpackJSONTags}, map[string]bool{}
	for _, codec := range codecs {
		originals[string(must(codec.Marshal(ann)))] = true
		data := must(personal.Marshal(codec, ann))
		livetest.Check(f, seal(&data))
		f.Add(data)
		f.Add(must(personal.Marshal(codec, booking())))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		data = withChecksum(data)
		plain, _, err := personal.Reveal(data)
		switch marked := personal.IsMarked(data); {
		case err != nil && !errors.Is(err, privacy.ErrTampered) && !errors.Is(err, privacy.ErrNoKeys):
			t.Fatalf("got %v, want ErrTampered or ErrNoKeys", err)
		case err == nil && personal.IsEnvelope(data) && !marked && !originals[string(plain)]:
			t.Fatalf("tampered data was decrypted to %q", plain)
		case marked && seal(&data) == nil:
			if got, _, sealedErr := personal.Reveal(data); !bytes.Equal(got, plain) || (err == nil) != (sealedErr == nil) {
				t.Fatalf("decrypted %q, %v, want %q, %v", got, sealedErr, plain, err)
			}
		}
		for _, codec := range codecs {
			if codec.Unmarshal(data, new(Booked)) == nil && err != nil {
				t.Fatalf("%s decoded a payload whose decryption failed with %v", codec.ContentType(), err)
			}
		}
	})
}
