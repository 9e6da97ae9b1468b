/** Resolves the zone names that calendar programs write. Outlook and Exchange use Windows names, which Node does not know. */

import { isZone } from './zone.ts'

/** The mapping of Unicode CLDR (windowsZones, territory 001). Windows names are listed without spaces and without "Standard Time". */
const WINDOWS_ZONES = `
AUSCentral=Australia/Darwin AUSEastern=Australia/Sydney Afghanistan=Asia/Kabul Alaskan=America/Anchorage Aleutian=America/Adak
Altai=Asia/Barnaul Arab=Asia/Riyadh Arabian=Asia/Dubai Arabic=Asia/Baghdad Argentina=America/Buenos_Aires
Astrakhan=Europe/Astrakhan Atlantic=America/Halifax AusCentralW.=Australia/Eucla Azerbaijan=Asia/Baku Azores=Atlantic/Azores
Bahia=America/Bahia Bangladesh=Asia/Dhaka Belarus=Europe/Minsk Bougainville=Pacific/Bougainville CanadaCentral=America/Regina
CapeVerde=Atlantic/Cape_Verde Caucasus=Asia/Yerevan Cen.Australia=Australia/Adelaide CentralAmerica=America/Guatemala
CentralAsia=Asia/Almaty CentralBrazilian=America/Cuiaba CentralEurope=Europe/Budapest CentralEuropean=Europe/Warsaw
CentralPacific=Pacific/Guadalcanal Central=America/Chicago Central(Mexico)=America/Mexico_City ChathamIslands=Pacific/Chatham
China=Asia/Shanghai Cuba=America/Havana Dateline=Etc/GMT+12 E.Africa=Africa/Nairobi E.Australia=Australia/Brisbane
E.Europe=Europe/Chisinau E.SouthAmerica=America/Sao_Paulo EasterIsland=Pacific/Easter Eastern=America/New_York
Eastern(Mexico)=America/Cancun Egypt=Africa/Cairo Ekaterinburg=Asia/Yekaterinburg FLE=Europe/Kiev Fiji=Pacific/Fiji
GMT=Europe/London GTB=Europe/Bucharest Georgian=Asia/Tbilisi Greenland=America/Godthab Greenwich=Atlantic/Reykjavik
Haiti=America/Port-au-Prince Hawaiian=Pacific/Honolulu India=Asia/Calcutta Iran=Asia/Tehran Israel=Asia/Jerusalem
Jordan=Asia/Amman Kaliningrad=Europe/Kaliningrad Korea=Asia/Seoul Libya=Africa/Tripoli LineIslands=Pacific/Kiritimati
LordHowe=Australia/Lord_Howe Magadan=Asia/Magadan Magallanes=America/Punta_Arenas Marquesas=Pacific/Marquesas
Mauritius=Indian/Mauritius MiddleEast=Asia/Beirut Montevideo=America/Montevideo Morocco=Africa/Casablanca Mountain=America/Denver
Mountain(Mexico)=America/Chihuahua Myanmar=Asia/Rangoon N.CentralAsia=Asia/Novosibirsk Namibia=Africa/Windhoek Nepal=Asia/Katmandu
NewZealand=Pacific/Auckland Newfoundland=America/St_Johns Norfolk=Pacific/Norfolk NorthAsiaEast=Asia/Irkutsk
NorthAsia=Asia/Krasnoyarsk NorthKorea=Asia/Pyongyang Omsk=Asia/Omsk PacificSA=America/Santiago Pacific=America/Los_Angeles
Pacific(Mexico)=America/Tijuana Pakistan=Asia/Karachi Paraguay=America/Asuncion Qyzylorda=Asia/Qyzylorda Romance=Europe/Paris
RussiaTimeZone10=Asia/Srednekolymsk RussiaTimeZone11=Asia/Kamchatka RussiaTimeZone3=Europe/Samara Russian=Europe/Moscow
SAEastern=America/Cayenne SAPacific=America/Bogota SAWestern=America/La_Paz SEAsia=Asia/Bangkok SaintPierre=America/Miquelon
Sakhalin=Asia/Sakhalin Samoa=Pacific/Apia SaoTome=Africa/Sao_Tome Saratov=Europe/Saratov Singapore=Asia/Singapore
SouthAfrica=Africa/Johannesburg SouthSudan=Africa/Juba SriLanka=Asia/Colombo Sudan=Africa/Khartoum Syria=Asia/Damascus
Taipei=Asia/Taipei Tasmania=Australia/Hobart Tocantins=America/Araguaina Tokyo=Asia/Tokyo Tomsk=Asia/Tomsk Tonga=Pacific/Tongatapu
Transbaikal=Asia/Chita Turkey=Europe/Istanbul TurksAndCaicos=America/Grand_Turk USEastern=America/Indianapolis
USMountain=America/Phoenix UTC+12=Etc/GMT-12 UTC+13=Etc/GMT-13 UTC-02=Etc/GMT+2 UTC-08=Etc/GMT+8 UTC-09=Etc/GMT+9
UTC-11=Etc/GMT+11 Ulaanbaatar=Asia/Ulaanbaatar Venezuela=America/Caracas Vladivostok=Asia/Vladivostok Volgograd=Europe/Volgograd
W.Australia=Australia/Perth W.CentralAfrica=Africa/Lagos W.Europe=Europe/Berlin W.Mongolia=Asia/Hovd WestAsia=Asia/Tashkent
WestBank=Asia/Hebron WestPacific=Pacific/Port_Moresby Yakutsk=Asia/Yakutsk Yukon=America/Whitehorse
`

/** The IANA zone for a TZID of any known form. */
export function ianaZoneOf(tzid: string): string | undefined {
  return zoneInPath(tzid) ?? zoneOfWindows(tzid)
}

/** The IANA name that a TZID ends with. Some programs write their own path before the name. */
export function zoneInPath(tzid: string): string | undefined {
  return [tzid, ...[3, 2].map(count => tzid.split('/').slice(-count).join('/'))].find(isZone)
}

function zoneOfWindows(name: string): string | undefined {
  const compact = name.toLowerCase().replace(/\s/g, '')
  // "Central" alone is not a Windows name.
  if (!/time|^utc/.test(compact)) return undefined
  const key = `${compact.replace('standardtime', '')}=`
  return WINDOWS_ZONES.split(/\s/)
    .find(entry => entry.toLowerCase().startsWith(key))
    ?.slice(key.length)
}
