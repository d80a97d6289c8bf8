package personal

import "reflect"

// Paths returns the Go paths of the personal fields of t, and of the fields that have no tag on, around or inside them.
func Paths(t reflect.Type) (personal, untagged []string) {
	seen := map[reflect.Type]bool{}
	var walk func(t reflect.Type, prefix string)
	walk = func(t reflect.Type, prefix string) {
		walkFields(t, seen, func(_ reflect.Type, f reflect.StructField) bool {
			switch roleOf(f) {
			case RolePersonal:
				personal = append(personal, prefix+f.Name)
			case "":
				if !Has(f.Type) {
					untagged = append(untagged, prefix+f.Name)
				}
				walk(f.Type, prefix+f.Name+".")
			}
			return false
		})
	}
	walk(t, "")
	return personal, untagged
}
