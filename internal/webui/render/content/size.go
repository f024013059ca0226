package content

import "reflect"

// Size returns the approximate memory use in bytes.
func (o *Overview) Size() int64 { return heapSize(reflect.ValueOf(o)) }

// Size returns the approximate memory use in bytes.
func (p *Package) Size() int64 { return heapSize(reflect.ValueOf(p)) }

// Size returns the approximate memory use in bytes.
func (s *Source) Size() int64 { return heapSize(reflect.ValueOf(s)) }

// heapSize returns the size of the memory that v refers to.
func heapSize(v reflect.Value) (n int64) {
	switch v.Kind() {
	case reflect.String:
		n = int64(v.Len())
	case reflect.Pointer:
		if !v.IsNil() {
			n = int64(v.Type().Elem().Size()) + heapSize(v.Elem())
		}
	case reflect.Slice:
		n = int64(v.Cap()) * int64(v.Type().Elem().Size())
		for i := range v.Len() {
			n += heapSize(v.Index(i))
		}
	case reflect.Struct:
		for i := range v.NumField() {
			n += heapSize(v.Field(i))
		}
	}
	return n
}
