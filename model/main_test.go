package model

import (
	"os"
	"testing"

	"github.com/dptune/dpt/internal/testmodel"
)

// tinyModel is the directory of a model of a few layers.
var tinyModel string

func TestMain(m *testing.M) { os.Exit(testmodel.Main(m, &tinyModel)) }
