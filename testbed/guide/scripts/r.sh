# page: docs/guide/python-and-r.md
# place: laptop
# machines: pc2
# needs: R Rscript
# tier: 3
cluster pc2
mkdir project
cd project
save 'seed <-' simulate.R
run 'mkdir'
run 'filch run --carry Rscript'
is "$(ls results | wc -l)" 20
mv results/7.rds remote.rds
Rscript simulate.R 7
cmp remote.rds results/7.rds
run 'Rscript -e'
prints 'Min.*Median.*Max' ' 20\.[01]'

# A real package is installed into each kind of library that the page names.
mkdir -p ~/source/R
printf 'Package: here\nVersion: 1.0\n' >~/source/DESCRIPTION
echo 'export(here)' >~/source/NAMESPACE
echo 'here <- function() cat(Sys.info()[["nodename"]], getOption("greeting"), "\n")' >~/source/R/here.R
echo 'options(greeting = "hello")' >~/.Rprofile
echo 'here::here()' >uses.R
library=$(Rscript -e 'cat(path.expand(Sys.getenv("R_LIBS_USER")))')
[[ $library == ~/R/* ]]
mkdir -p "$library"
R CMD INSTALL ~/source
is "$(filch run --carry Rscript ::: uses.R)" 'pc2 hello'
mv "$library" ~/rlibs
is "$(R_LIBS_USER=~/rlibs filch run --carry Rscript ::: uses.R)" 'pc2 hello'
is "$(R_LIBS=~/rlibs filch run --carry Rscript ::: uses.R)" 'pc2 hello'
echo '.libPaths("~/rlibs"); here::here()' >uses.R
is "$(filch run --carry --allow-read ~/rlibs Rscript ::: uses.R)" 'pc2 hello'

echo TOKEN=secret >~/.Renviron
echo 'cat(Sys.info()[["nodename"]], Sys.getenv("TOKEN", "none"), "\n")' >>simulate.R
rm results/*
run 'filch run --carry --allow-read'
is "$(sort -u "$OUT") $(ls results | wc -l)" 'pc2 secret 20'
rm results/*
run 'filch run --carry Rscript --no-environ'
is "$(sort -u "$OUT") $(ls results | wc -l)" 'pc2 none 20'
filch uncordon laptop
is "$(filch run --carry Rscript simulate.R ::: 1 2 3 4 | sort -u)" 'laptop secret'
