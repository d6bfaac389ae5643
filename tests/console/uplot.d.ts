// The console loads uPlot as a classic script, which defines this global.
declare const uPlot: typeof import("uplot");
