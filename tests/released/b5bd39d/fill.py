"""What ../write stores with release 0.2.0."""

from filler import Filler, main

main(Filler)
