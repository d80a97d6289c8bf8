package codec

import (
	"reflect"
	"slices"

	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// unmarshalEnvelope implements UnmarshalFields for an envelope, which is a payload with marked or encrypted personal
// values.
func (p *planner) unmarshalEnvelope(c fieldCodec, data []byte, v any, renames upcast.Renames, report bool) ([]upcast.Dropped, error) {
	plain, forgotten, err := personal.Reveal(data)
	if err != nil {
		return nil, err
	}
	if personal.IsEnvelope(plain) {
		return nil, personal.ErrTampered
	}
	dropped, err := c.UnmarshalFields(plain, v, renames, report)
	if err != nil || len(forgotten) == 0 {
		return dropped, err
	}
	value, root, err := p.encodeSource(v)
	if err == nil {
		p.personalPlanOf(c, root).applyErasure(root, value, reflect.Value{}, forgotten)
	}
	return dropped, err
}

// applyErasure updates the decoded value v for the forgotten subjects. It sets their fields tagged "erased", erases
// values that were stored before their field was tagged, and gives unique fields their per-subject erased value.
// inherited is the subject of the enclosing struct.
func (pp *personalPlan) applyErasure(p *plan, v, inherited reflect.Value, forgotten []string) {
	switch p.shape {
	case shapePointer:
		if !v.IsNil() {
			pp.applyErasure(p.elem, v.Elem(), inherited, forgotten)
		}
	case shapeSlice, shapeArray:
		for i := range v.Len() {
			pp.applyErasure(p.elem, v.Index(i), inherited, forgotten)
		}
	case shapeMap:
		elem := reflect.New(p.elem.typ).Elem()
		for key, value := range v.Seq2() {
			elem.Set(value)
			pp.applyErasure(p.elem, elem, inherited, forgotten)
			v.SetMapIndex(key, elem)
		}
	case shapeStruct:
		s := pp.structs[p]
		for i := 0; s != nil && i < len(p.fields); i++ {
			field, subject := v.FieldByIndex(p.fields[i].index), s.subjectOf(i, v, inherited)
			switch f, tag := p.fields[i], s.fields[i]; {
			case tag.Role != personal.RoleErased && tag.Role != personal.RolePersonal:
				pp.applyErasure(f.plan, field, subject, forgotten)
			case !slices.Contains(forgotten, subjectText(subject)):
			case tag.Role == personal.RoleErased && field.Kind() == reflect.Bool:
				field.SetBool(true)
			case tag.Role == personal.RolePersonal && field.CanSet() && (tag.Unique || !isBlank(f.plan, field)):
				field.Set(pp.erasedValue(f.plan, tag, subjectText(subject)))
			}
		}
	}
}
