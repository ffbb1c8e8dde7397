package mounttypes

var Engines []Engine

var Methods []string
