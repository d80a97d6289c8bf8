package wire

import (
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"math/big"
	"reflect"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/base/roundtrip"
)

// MaxValueBytes limits a prefix, an element of a list, or the text of a number. MaxListBytes limits the values of one set
// together.
const MaxValueBytes, MaxListBytes = 256 << 10, 4 << 20

// maxLiteralDepth limits the nesting of a document in a query, which PostgreSQL parses and compares by recursion.
const maxLiteralDepth = 1000

var (
	errHuge   = fmt.Errorf("the number has more than %d bytes, or more digits than numeric can hold", MaxValueBytes)
	errNumber = fmt.Errorf("the value is not a number with at most %d digits before the point and %d after it", maxWholeDigits, maxFractionDigits)
)

// unstorable is the error for a value that a column cannot hold. Its remedy is meant for the author of a fold.
type unstorable struct {
	problem error
	remedy  string
}

func (e *unstorable) Error() string { return e.problem.Error() + ": " + e.remedy }
func (e *unstorable) Unwrap() error { return e.problem }

// Problem removes the advice for a fold from err, for a value that came from a reader.
func Problem(err error) error {
	if e, ok := errors.AsType[*unstorable](err); ok {
		return e.problem
	}
	return err
}

// CheckSize fails for a value with a number that would take long to encode. A decimal like 1e10000000 is small until then.
func CheckSize(root reflect.Value) (err error) {
	roundtrip.Walk(root, func(v reflect.Value, _ roundtrip.Path) bool {
		if v.Kind() == reflect.Struct && v.CanInterface() && isHugeNumber(v.Interface()) {
			err = errHuge
		}
		return err == nil && !roundtrip.HasScalarElements(v.Type())
	})
	return err
}

// checkDepth fails for valid JSON that is nested too deeply for a query.
func checkDepth(text string) error {
	tokens := jsontext.NewDecoder(strings.NewReader(text), jsontext.AllowDuplicateNames(true))
	for tokens.StackDepth() <= maxLiteralDepth {
		if _, end := tokens.ReadToken(); end != nil {
			return nil
		}
	}
	return fmt.Errorf("the value is nested more than %d levels deep", maxLiteralDepth)
}

// isHugeNumber reports whether value is a number with too many digits.
func isHugeNumber(value any) bool {
	digits := func(i *big.Int) int { return int(float64(i.BitLen())*0.30103) + 1 }
	switch number := value.(type) {
	case big.Int:
		return digits(&number) > MaxValueBytes
	case big.Rat:
		return digits(number.Num())+digits(number.Denom()) > MaxValueBytes
	case scaledNumber:
		var length, exponent int
		succeeds(func() bool { length, exponent = digits(number.Coefficient()), int(number.Exponent()); return true }) // it may embed nil
		return length+exponent > maxWholeDigits || -exponent > maxFractionDigits
	}
	return false
}

// isHugeNumberText reports whether text may be a number of type t that would take long to parse.
func isHugeNumberText(t reflect.Type, text string) bool {
	return len(text) > MaxValueBytes && holdsNumbers(t, map[reflect.Type]bool{})
}

// scaledNumber is a decimal like that of shopspring, whose text has no exponent.
type scaledNumber interface {
	Coefficient() *big.Int
	Exponent() int32
}

var (
	numericForm = regexp.MustCompile(`(?i)^\s*(?:nan|[-+]?inf(?:inity)?|[-+]?(?:([0-9]+)\.?([0-9]*)|\.([0-9]+))(?:e([-+]?[0-9]{1,7}))?)\s*$`)
	byteaForm   = regexp.MustCompile(`^\\x([0-9a-f]{2})*$`)
	// jsonEscape matches an escape in a JSON string. Its group is a surrogate without its partner.
	jsonEscape = regexp.MustCompile(`(?i)\\(?:ud[89ab]..\\ud[c-f]..|(ud[89a-f])|.)`)
)

// checkLiteral fails unless PostgreSQL can cast text to sqlType. It may reject forms that [literalOf] does not write.
func checkLiteral(sqlType, text string) (err error) {
	ok := true
	switch sqlType {
	case "bigint":
		_, err = strconv.ParseInt(text, 10, 64)
	case "numeric(20)":
		_, err = strconv.ParseUint(text, 10, 64)
	case "boolean":
		ok = text == "true" || text == "false"
	case "double precision":
		f, _ := strconv.ParseFloat(text, 64)
		ok = literalOf(&f) == text
	case "uuid":
		ok = len(text) == 36 && uuid.Validate(text) == nil
	case "bytea":
		ok = byteaForm.MatchString(text)
	case "timestamptz":
		digits, rest, _ := strings.Cut(text, "-")
		year, _ := strconv.Atoi(digits)
		if strings.HasSuffix(rest, " BC") {
			year = 1 - year
		}
		at, _ := time.Parse("01-02 15:04:05+00", strings.TrimSuffix(rest, " BC")) // in the year 0, a leap year
		at, err = storedTime(at.AddDate(year, 0, 0))
		ok = literalOf(&at) == text
	case "numeric":
		m := numericForm.FindStringSubmatch(text)
		if m == nil {
			return errNumber
		}
		if exponent, _ := strconv.Atoi(m[4]); len(m[1])+exponent > maxWholeDigits || len(m[2])+len(m[3])-exponent > maxFractionDigits {
			return errNumber
		}
	case "jsonb":
		ok = json.Valid([]byte(text)) && !hasZeroEscape([]byte(text))
		for _, m := range jsonEscape.FindAllStringSubmatch(text, -1) {
			ok = ok && m[1] == ""
		}
		tokens := json.NewDecoder(strings.NewReader(text))
		tokens.UseNumber()
		for token, end := tokens.Token(); end == nil && err == nil; token, end = tokens.Token() {
			if n, isNumber := token.(json.Number); isNumber {
				err = checkLiteral("numeric", string(n))
			}
		}
	default:
		err = CheckText(text)
	}
	if !ok {
		return fmt.Errorf("the value is not valid for the type %s", sqlType)
	}
	return err
}

// Accepts reports whether PostgreSQL can compare text, which comes from a cursor, with a column of type t in order o.
func (w *Codec) Accepts(t reflect.Type, o Order, text string) bool {
	if checkLiteral(w.SQL, text) != nil || o.checkCast(text) != nil {
		return false
	}
	if o.expression == nil || !w.IsDocument() {
		return true
	}
	if isHugeNumberText(t, text) {
		return false
	}
	v, ok := w.valueOf(t, text) // the expression casts a part of the document
	return ok && CheckSize(v) == nil
}

// checkCast fails if the expression of o would fail to cast text.
func (o Order) checkCast(text string) (err error) {
	switch o.cast {
	case "numeric":
		err = checkLiteral(o.cast, text)
	case "timestamptz":
		var at time.Time
		at, err = time.Parse(time.RFC3339, text)
		if _, offset := at.Zone(); err != nil || at.Year() < 1 || max(offset, -offset) >= 16*3600 {
			err = errors.New("the value is not a time that timestamptz can hold")
		}
	}
	return err
}
