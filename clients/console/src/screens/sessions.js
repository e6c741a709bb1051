import { defineScreen } from '../live/visit.js';
const screen = defineScreen({ load: () => Promise.resolve(null), view: () => null });
export const sessionsScreen = () => screen;
