package wire

import (
	"cmp"
	"errors"
	"fmt"
	"reflect"
	"strings"

	"github.com/daybook-go/daybook/internal/base/roundtrip"
	"github.com/daybook-go/daybook/internal/base/safetext"
)

// A customer's text must not halt a view, so a row gets U+FFFD in place of what PostgreSQL cannot store. That does not apply
// to the key of a row or of a map, because two keys could become one.

func isBadText(err error) bool { return errors.Is(err, errZeroByte) || errors.Is(err, errNotUTF8) }

var zeroEscapes = strings.NewReplacer(`\\`, `\\`, `\u0000`, `\ufffd`)

// repairJSON is for the output of a type's own marshal method.
func repairJSON(data []byte) []byte { return []byte(zeroEscapes.Replace(safetext.Clean(string(data)))) }

// repairStrings repairs the strings in v, and reports whether there was a bad one. It changes no memory that v refers to.
func repairStrings(v reflect.Value) (repaired bool, err error) {
	roundtrip.Walk(v, func(part reflect.Value, _ roundtrip.Path) bool {
		if part.Kind() == reflect.Map && part.Type().Key().Kind() == reflect.String {
			for key := range part.Seq() {
				err = cmp.Or(err, checkMapKey(key.String()))
			}
		}
		repaired = repaired || part.Kind() == reflect.String && part.CanInterface() && CheckText(part.String()) != nil
		return err == nil
	})
	if err != nil || !repaired {
		return false, err
	}
	roundtrip.Edit(v, func(part reflect.Value, _ roundtrip.Path) bool {
		if part.Kind() == reflect.String {
			part.SetString(safetext.Clean(part.String()))
		}
		return true
	})
	return true, nil
}

func checkMapKey(key string) error {
	if err := CheckText(key); err != nil {
		return fmt.Errorf("map key: %w", err)
	}
	return nil
}
