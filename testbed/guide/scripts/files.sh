# page: docs/guide/files.md
# place: laptop
# machines: pc2
cluster pc2
mkdir project datasets checkpoints
echo alpha >project/a.log
echo beta >project/b.log
run 'cd '
run 'filch run --carry'
is "$(gzip -dc ~/project/*.gz)" 'alpha beta'

echo images >~/datasets/set
program train.sh 'echo "$(cat ~/datasets/set) $1 $(hostname)" >~/checkpoints/$1'
run 'filch run --carry --allow-read'
is "$(cat ~/checkpoints/*)" 'images 1 pc2 images 2 pc2 images 3 pc2'
