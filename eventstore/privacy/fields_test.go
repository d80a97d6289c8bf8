package privacy_test

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

type (
	Address struct {
		Street string
		Floor  int
	}
	Guest struct {
		ID   int    `privacy:"subject"`
		Name string `privacy:"personal" json:"name"`
		Gone bool   `privacy:"erased"`
	}
	Note struct {
		Text  string `privacy:"personal"`
		Reply *Note
	}
	Booked struct {
		Address   `privacy:"personal"`
		Billing   *Address          `privacy:"personal"`
		Born      time.Time         `privacy:"personal"`
		Age       *int              `privacy:"personal" json:",string"`
		Passport  uuid.UUID         `privacy:"personal"`
		Photo     []byte            `privacy:"personal"`
		Phones    map[string]string `privacy:"personal"`
		Fax       string            `privacy:"personal" json:",omitempty" msgpack:",omitempty"`
		Customer  string            `privacy:"subject"`
		Gone      bool              `privacy:"erased"`
		Agent     uuid.UUID
		AgentName string `privacy:"personal,subject=Agent"`
		Note      Note
		Guests    []*Guest
		Rooms     map[int]Guest
		Cents     int64
	}
)

// personalPrefix starts every personal text in these tests. Base64 has no spaces, so ciphertext cannot spell it by chance.
const personalPrefix = "PII "

func booking() Booked {
	return Booked{
		Address: Address{"PII street", 3}, Billing: &Address{`PII "<é>`, 4}, Born: time.Date(1980, 1, 2, 0, 0, 0, 0, time.UTC), Age: new(46),
		Passport: uuid.Max, Photo: []byte("PII photo"), Phones: map[string]string{"PII home": "PII number"}, Customer: "ann", Agent: uuid.NameSpaceDNS,
		AgentName: "PII agent", Note: Note{"PII note", &Note{Text: "PII reply"}}, Guests: []*Guest{{ID: 1, Name: "PII 1"}, nil, {ID: 2, Name: "PII 2"}, {}},
		Rooms: map[int]Guest{9: {ID: 1, Name: "PII 1"}, 10: {ID: 2, Name: "PII 2"}}, Cents: 500,
	}
}

// The parallel subtests also show that stores with different keys can share a process.
func TestEachSubjectIsErasedSeparately(t *testing.T) {
	for _, codec := range []eventstore.Codec{eventstore.Msgpack, eventstore.JSON, eventstore.MsgpackJSONTags} {
		t.Run(codec.ContentType(), func(t *testing.T) {
			t.Parallel()
			f, c, want := newFixture(t), catalogOf[Booked](eventstore.EncodedAs(codec)), booking()
			e := f.add(c, want)
			if bytes.Contains(e.Data, []byte(personalPrefix)) {
				t.Fatalf("stored in clear: %q", e.Data)
			}
			f.wantDecoded(c, e, want)

			f.forget("2")
			f.forget(want.Agent.String())
			guest := Guest{2, privacy.ErasedFor("2"), true}
			want.Guests[2], want.Rooms[10], want.AgentName = &guest, guest, privacy.ErasedFor(want.Agent.String())
			f.wantDecoded(c, e, want)

			f.forget("ann")
			erased := privacy.ErasedFor("ann")
			want = Booked{
				Address: Address{Street: erased}, Billing: &Address{Street: erased}, Age: new(0), Customer: "ann", Gone: true, Agent: want.Agent,
				AgentName: want.AgentName, Note: Note{erased, &Note{Text: erased}}, Guests: want.Guests, Rooms: want.Rooms, Cents: 500,
			}
			f.wantDecoded(c, e, want)
			f.wantDecoded(c, f.add(c, want), want)
			wantIs(t, f.tryAppend(write(c, booking())), privacy.ErrForgotten)
		})
	}
}

func TestEncryptedFieldsEvolve(t *testing.T) {
	type (
		Untagged struct{ Customer, Email, Plan string }
		Renamed  struct{ Customer, Mail, Plan string }
		Current  struct{ Contact string }
	)
	f, untagged := newFixture(t), catalogOf[Untagged]()
	upcast := catalogOf[Current](eventstore.RenameField(1, "Email", "Mail"),
		eventstore.Upcast(2, func(r Renamed) (Current, error) { return Current{r.Mail}, nil }))
	f.wantDecoded(events, f.add(untagged, Untagged(ann)), ann)
	stored := []eventstore.RecordedEvent{f.add(events, ann), f.add(catalogOf[Registered](eventstore.EncodedAs(eventstore.JSON)), ann)}
	for _, email := range []string{ann.Email, privacy.ErasedFor("ann")} {
		for _, e := range stored {
			f.wantDecoded(untagged, e, Untagged{"ann", email, "pro"})
			f.wantDecoded(upcast, e, Current{email})
			if e.Data[0] != 0xc1 || json.Valid(e.Data) { // MessagePack never uses 0xc1
				t.Errorf("an earlier release could decode %q", e.Data)
			}
		}
		f.forget("ann")
	}
}

func TestMistypedTagsAreRefused(t *testing.T) {
	const subject = `privacy:"subject"`
	for _, c := range []struct {
		id, tag reflect.StructTag
		value   any
		want    string
	}{
		{subject, `privacy:"personel"`, "", "invalid tag"},
		{subject, `privcy:"personal"`, "", "invalid tag"},
		{subject, `Privacy:"personal"`, "", "invalid tag"},
		{subject, `privacy: "personal"`, "", "invalid tag"},
		{subject, `privacy:personal`, "", "invalid tag"},
		{subject, `json:"v",privacy:"personal"`, "", "invalid tag"},
		{subject, `privacy:"personal,subject="`, "", "invalid tag"},
		{subject, `privacy:"personal,uniquely"`, "", "invalid tag"},
		{subject, `privacy:"erased,unique"`, false, "invalid tag"},
		{subject, `privacy:"personal,unique"`, false, "no distinct erased values"},
		{subject, `privacy:"personal,subject=Id"`, "", "not a stored field"},
		{subject, `privacy:"personal,subject=Value"`, "", "both personal and a subject"},
		{subject, `privacy:"personal"`, Guest{}, "tags inside"},
		{subject, subject, Note{}, "second subject"},
		{subject, `privacy:"erased"`, Note{}, "not a bool"},
		{`privacy:"personal"`, subject, 1.5, "cannot be a subject"},
		{``, ``, []Note{}, "has no subject"},
	} {
		err := personal.Check(eventstore.Msgpack, reflect.StructOf([]reflect.StructField{
			{Name: "ID", Type: reflect.TypeFor[string](), Tag: c.id}, {Name: "Value", Type: reflect.TypeOf(c.value), Tag: c.tag},
		}))
		if !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%s: got %v, want %q", c.tag, err, c.want)
		}
	}
}

func TestCatalogRefusesACodecThatCannotEncrypt(t *testing.T) {
	defer func() {
		if got := fmt.Sprint(recover()); !strings.Contains(got, "cannot encrypt") {
			t.Error(got)
		}
	}()
	catalogOf[Registered](eventstore.EncodedAs(struct{ eventstore.Codec }{eventstore.JSON}))
}

// withChecksum returns a copy of data with a correct checksum, as after deliberate tampering.
func withChecksum(data []byte) []byte {
	data = bytes.Clone(data[:max(len(data)-4, 0)])
	return binary.BigEndian.AppendUint32(data, crc32.Checksum(data, crc32.MakeTable(crc32.Castagnoli)))
}

func TestTamperingIsATypedError(t *testing.T) {
	const magicEnd, keyringEnd = 7, 24
	f := newFixture(t)
	e, other := f.add(events, ann), f.add(events, bob)
	changed := e
	for i := magicEnd; i < len(e.Data); i++ {
		changed.Data = bytes.Clone(e.Data)
		changed.Data[i] ^= 1
		wantIs(t, decodeErr(changed), privacy.ErrTampered)
		if changed.Data = withChecksum(changed.Data); i >= keyringEnd && i < len(e.Data)-4 {
			wantIs(t, decodeErr(changed), privacy.ErrTampered)
		}
	}
	changed.Data = f.add(events, ann).Data
	wantIs(t, decodeErr(changed), privacy.ErrTampered)

	for _, sql := range []string{
		`UPDATE daybook.subject_keys SET wrapped = (SELECT wrapped FROM daybook.subject_keys WHERE subject = 'bob')`,
		`DELETE FROM daybook.subject_keys WHERE subject = 'ann'`,
	} {
		livetest.Exec(t, f.pool, sql)
		f.restart()
		f.read()
		f.wantDecoded(events, other, bob)
		wantIs(t, decodeErr(e), privacy.ErrTampered)
	}
}

func FuzzDecodeEnvelope(f *testing.F) {
	codecs := []eventstore.Codec{eventstore.Msgpack, eventstore.JSON}
	for _, codec := range codecs {
		f.Add(must(personal.Marshal(codec, booking())))
		f.Add(must(personal.Marshal(codec, ann)))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		for _, codec := range codecs {
			var v Booked
			if codec.Unmarshal(withChecksum(data), &v) != nil {
				continue
			}
			marked, err := personal.Marshal(codec, v)
			if err != nil {
				continue
			}
			if plain, _, err := personal.Reveal(marked); err != nil || !bytes.Equal(plain, must(codec.Marshal(v))) {
				t.Fatalf("%q was revealed as %q, %v, want the plain encoding", marked, plain, err)
			}
			livetest.Check(t, codec.Unmarshal(personal.Redacted(marked), &v))
		}
	})
}

func BenchmarkDecode(b *testing.B) {
	encrypted := newFixture(b).add(events, ann)
	plain := encrypted
	plain.Data = must(eventstore.Msgpack.Marshal(ann))
	for name, e := range map[string]eventstore.RecordedEvent{"plain": plain, "encrypted": encrypted} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				must(events.Decode(e))
			}
		})
	}
}

func TestUniqueFieldsDifferForEachForgottenSubject(t *testing.T) {
	type account struct {
		Owner  string
		Email  string    `privacy:"personal,unique,subject=Owner"`
		Number *int32    `privacy:"personal,subject=Owner,unique" json:",string"`
		ID     uuid.UUID `privacy:"personal,unique,subject=Owner"`
		Born   time.Time `privacy:"personal,unique,subject=Owner"`
		Key    []byte    `privacy:"personal,unique,subject=Owner"`
	}
	f, seen := newFixture(t), map[string]string{}
	for owner, codec := range map[string]eventstore.Codec{"ann": eventstore.Msgpack, "bob": eventstore.JSON} {
		c := catalogOf[account](eventstore.EncodedAs(codec))
		e := f.add(c, account{owner, "PII", new(int32(7)), uuid.Max, time.Unix(7, 0), []byte("PII")})
		f.forget(owner)
		erased := must(c.Decode(e)).(account)
		for _, value := range []any{erased.Email, *erased.Number, erased.ID, erased.Born, erased.Key} {
			if other, taken := seen[fmt.Sprint(value)]; taken {
				t.Errorf("%s and %s have the value %v", other, owner, value)
			}
			seen[fmt.Sprint(value)] = owner
		}
		if !privacy.IsErased(erased.Email) {
			t.Errorf("got the address %q, want an erased value", erased.Email)
		}
		f.wantDecoded(c, f.add(c, erased), erased)
	}
}
