package setting

import (
	"errors"
	"fmt"
	"slices"
)

// Name is the name of a setting in a message of [Errorf], as a library's user writes it.
type Name string

// advice is an error whose message names settings. It keeps its arguments so that [Spell] can
// format it again.
type advice struct {
	error
	format string
	args   []any
}

func (a *advice) Unwrap() error { return a.error }

// Errorf is [fmt.Errorf] for a message that names settings, which it takes as arguments of type
// [Name], or that adds context to such a message.
func Errorf(format string, args ...any) error {
	err := fmt.Errorf(format, args...)
	if !slices.ContainsFunc(args, namesSetting) {
		return err
	}
	return &advice{error: err, format: format, args: args}
}

func namesSetting(arg any) bool {
	switch arg := arg.(type) {
	case Name:
		return true
	case error:
		_, ok := errors.AsType[*advice](arg)
		return ok
	}
	return false
}

// Spell returns err with each [Name] written as spell returns it, for example as a flag. It keeps
// only the context that was added with [Errorf]. An error that names no setting, or nil, is
// returned unchanged.
func Spell(err error, spell func(Name) string) error {
	a, ok := errors.AsType[*advice](err)
	if !ok {
		return err
	}

	args := slices.Clone(a.args)
	for i, arg := range args {
		switch arg := arg.(type) {
		case Name:
			args[i] = spell(arg)
		case error:
			args[i] = Spell(arg, spell)
		}
	}
	return fmt.Errorf(a.format, args...)
}
