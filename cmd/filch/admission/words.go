package admission

import (
	"encoding/binary"
	"slices"
	"strings"
)

// wordList holds the 256 words to choose from. They are short, common, easy to say and to hear, and differ in their
// first four letters.
var wordList = strings.Fields(`
	acorn actor alarm album amber anchor ankle apple april apron arrow atlas autumn award bacon badge
	baker balcony bamboo banana banjo barrel basket beach beaver bicycle biscuit blanket blossom border bottle branch
	bread bridge bronze bucket buffalo butter cabin cactus camera candle canoe canyon carpet castle cedar cello
	cherry chimney circus clock cloud clover coconut coffee comet copper coral cotton cowboy cradle crayon cricket
	crystal curtain daisy dancer desert diamond dinner doctor dolphin donkey dragon drummer eagle earth echo elbow
	elephant empire engine evening fabric falcon farmer feather festival fiddle finger flamingo flute forest fossil fountain
	freckle friday galaxy garden garlic ghost giant giggle giraffe glacier goblet golden gorilla gravel guitar hammer
	harbour harvest hazel hedgehog helmet hero hippo hockey honey horizon hotel hunter iceberg igloo island ivory
	jacket jaguar jelly jigsaw jungle kangaroo kettle kidney kitchen kiwi koala ladder lagoon lantern lemon leopard
	lettuce library lizard lobster lotus magnet mango marble meadow melon mercury midnight mirror mosquito morning mosaic
	muffin museum mustard napkin needle nephew noodle november nutmeg oasis ocean october olive onion opera orange
	orchid organ ostrich otter oven oyster paddle palace panda paper parrot pebble pelican pencil pepper piano
	pickle pigeon pilot pirate planet pocket pony potato pretzel pumpkin puzzle pyramid quarter queen rabbit radio
	railway rainbow raven ribbon river robot rhubarb saffron salmon sandal saturn scarf school scooter seven shadow
	sherbet silver sister sketch slipper snail soccer spider spoon squirrel stable summer sunset swallow tadpole teapot
	tennis thunder ticket tiger tomato tractor trumpet tulip tunnel turtle umbrella valley velvet village violin volcano
`)

// chooseWords turns eight random bytes into three words. The words are distinct, because a listener might miss a
// repeated word. There are 256 × 255 × 254 possible results.
func chooseWords(random []byte) string {
	n, left := binary.BigEndian.Uint64(random), slices.Clone(wordList)
	var chosen [3]string
	for k := range chosen {
		i := int(n % uint64(len(left)))
		n /= uint64(len(left))
		chosen[k] = left[i]
		left = slices.Delete(left, i, i+1)
	}
	return strings.Join(chosen[:], " ")
}

// wordsMatch reports whether typed consists of the words in want, in any case and with any blanks or hyphens between
// them.
func wordsMatch(typed, want string) bool {
	fields := strings.FieldsFunc(strings.ToLower(typed), func(r rune) bool { return r < 'a' || r > 'z' })
	return want != "" && strings.Join(fields, " ") == want
}
